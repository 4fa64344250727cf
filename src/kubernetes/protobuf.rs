//! The API server's protobuf encoding, for the list of speaker pods.
//!
//! Every speaker reads the pods of all speakers, so this list is the only response whose size grows with the cluster. Protobuf makes it
//! smaller and cheaper for the API server to encode. The messages here declare only the fields that FerroLB reads, with the numbers of
//! `generated.proto` in `k8s.io/api` and `k8s.io/apimachinery`, which never change.

use bytes::Bytes;
use prost::{DecodeError, Message};
use serde_json::json;

/// The `Accept` header. A proxy in front of the API server may support only JSON.
pub(super) const ACCEPTED_TYPES: &str = "application/vnd.kubernetes.protobuf, application/json";

/// The first bytes of every protobuf response.
const MAGIC: &[u8] = b"k8s\0";

/// `runtime.Unknown`, which wraps the object in a response.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = "2")]
    raw: Bytes,
}

#[derive(Message)]
struct Status {
    #[prost(string, tag = "3")]
    message: String,
    #[prost(string, tag = "4")]
    reason: String,
    #[prost(message, optional, tag = "5")]
    details: Option<StatusDetails>,
    #[prost(int32, tag = "6")]
    code: i32,
}

#[derive(Message)]
struct StatusDetails {
    #[prost(int32, tag = "5")]
    retry_after_seconds: i32,
}

#[derive(Message)]
pub(super) struct PodList {
    #[prost(message, repeated, tag = "2")]
    pub(super) items: Vec<Pod>,
}

#[derive(Message)]
pub(super) struct Pod {
    #[prost(message, required, tag = "1")]
    pub(super) metadata: ObjectMeta,
    #[prost(message, required, tag = "2")]
    pub(super) spec: PodSpec,
    #[prost(message, required, tag = "3")]
    pub(super) status: PodStatus,
}

#[derive(Message)]
pub(super) struct ObjectMeta {
    /// The encoded time. Only its presence matters.
    #[prost(bytes = "vec", optional, tag = "9")]
    pub(super) deletion_timestamp: Option<Vec<u8>>,
}

#[derive(Message)]
pub(super) struct PodSpec {
    #[prost(string, tag = "10")]
    pub(super) node_name: String,
}

#[derive(Message)]
pub(super) struct PodStatus {
    #[prost(message, repeated, tag = "2")]
    pub(super) conditions: Vec<PodCondition>,
    #[prost(string, tag = "6")]
    pub(super) pod_ip: String,
}

#[derive(Message)]
pub(super) struct PodCondition {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    #[prost(string, tag = "2")]
    pub(super) status: String,
}

/// Decodes the object in a response. Returns `None` if the response is not protobuf.
pub(super) fn decode<T: Message + Default>(body: &Bytes) -> Option<Result<T, DecodeError>> {
    let envelope = body.slice_ref(body.strip_prefix(MAGIC)?);
    Some(Envelope::decode(envelope).and_then(|envelope| T::decode(envelope.raw)))
}

/// Converts a protobuf error response to JSON, the only form that kube reads. Any other body is returned unchanged.
pub(super) fn error_as_json(body: Bytes) -> Bytes {
    let Some(Ok(status)) = decode::<Status>(&body) else {
        return body;
    };
    let details = status.details.unwrap_or_default();
    let status = json!({
        "status": "Failure",
        "code": status.code,
        "reason": status.reason,
        "message": status.message,
        "details": {"retryAfterSeconds": details.retry_after_seconds},
    });
    status.to_string().into()
}
