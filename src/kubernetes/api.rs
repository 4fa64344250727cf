//! The requests for one kind of object. This replaces kube's `Api`, which fails a whole list or watch because of one object, and has its
//! method names. All responses go through [`decode`].
//!
//! The controller and the speaker must fit into 100 MiB, so they read a list that grows with the cluster in one of two ways: in pages,
//! or, if it has to come quickly from the API server's cache, which ignores `limit`, with [`Api::list_as`].

use std::error::Error;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{AsyncBufReadExt as _, StreamExt as _};
use kube::api::{
    DeleteParams, GetParams, ListParams, ObjectList, Patch, PatchParams, PostParams, WatchEvent,
    WatchParams,
};
use kube::client::Body;
use kube::core::{PartialObjectMeta, Request, Status, request};
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::sleep;

use super::client::compression::{self, KeepCompressed};
use super::client::{describe, status_code};
use super::decode::{self, Decoded};
use super::retry::{Backoff, Limits};

/// The number of objects in a page. A page is in memory twice while it is decoded, and leaves gaps in the heap that cannot be returned to
/// the system.
pub(super) const PAGE_SIZE: u32 = 250;

pub(super) type WatchEvents<K> = BoxStream<'static, kube::Result<WatchEvent<Decoded<K>>>>;

type BuiltRequest = Result<http::Request<Vec<u8>>, request::Error>;

#[derive(Clone)]
pub(super) struct Api<K> {
    client: Client,
    request: Request,
    kind: Arc<str>,
    objects: PhantomData<fn() -> K>,
}

impl<K: Resource<DynamicType = ()>> Api<K> {
    pub(super) fn all(client: Client) -> Self {
        Self::all_with(client, &())
    }

    pub(super) fn namespaced(client: Client, namespace: &str) -> Self {
        Self::namespaced_with(client, namespace, &())
    }

    pub(super) fn default_namespaced(client: Client) -> Self {
        Self::default_namespaced_with(client, &())
    }
}

impl<K: Resource> Api<K> {
    fn new(client: Client, namespace: Option<&str>, resource: &K::DynamicType) -> Self {
        Self {
            client,
            request: Request::new(K::url_path(resource, namespace)),
            kind: K::kind(resource).into(),
            objects: PhantomData,
        }
    }

    pub(super) fn all_with(client: Client, resource: &K::DynamicType) -> Self {
        Self::new(client, None, resource)
    }

    pub(super) fn namespaced_with(
        client: Client,
        namespace: &str,
        resource: &K::DynamicType,
    ) -> Self {
        Self::new(client, Some(namespace), resource)
    }

    pub(super) fn default_namespaced_with(client: Client, resource: &K::DynamicType) -> Self {
        Self::new(client.clone(), Some(client.default_namespace()), resource)
    }

    pub(super) fn resource_url(&self) -> &str {
        &self.request.url_path
    }

    pub(super) fn kind(&self) -> &str {
        &self.kind
    }
}

impl<K: DeserializeOwned + Clone + Send + 'static> Api<K> {
    async fn send(&self, request: BuiltRequest) -> kube::Result<String> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        self.client.request_text(request).await
    }

    async fn request_object(&self, request: BuiltRequest) -> kube::Result<Decoded<K>> {
        decode::object(&self.send(request).await?, &self.kind).map_err(kube::Error::SerdeError)
    }

    async fn request_list<T: DeserializeOwned + Clone>(
        &self,
        request: BuiltRequest,
    ) -> kube::Result<ObjectList<Decoded<T>>> {
        decode::list(&self.send(request).await?, &self.kind).map_err(kube::Error::SerdeError)
    }

    /// Fails if a field that FerroLB reads cannot be decoded, because the caller may write the object back.
    pub(super) async fn get(&self, name: &str) -> kube::Result<K> {
        let request = self.request.get(name, &GetParams::default());
        let decoded = self.request_object(request).await?;
        decoded.usable().map_err(kube::Error::SerdeError)
    }

    pub(super) async fn get_opt(&self, name: &str) -> kube::Result<Option<K>> {
        match self.get(name).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// The object with all its fields, also those that `K` lacks or cannot hold.
    pub(super) async fn get_json(&self, name: &str, params: &GetParams) -> kube::Result<Value> {
        let text = self.send(self.request.get(name, params)).await?;
        decode::json(&text).map_err(kube::Error::SerdeError)
    }

    /// Like [`Api::list`], and tells what each object lacks.
    pub(super) async fn list_decoded(
        &self,
        params: &ListParams,
    ) -> kube::Result<ObjectList<Decoded<K>>> {
        self.request_list(self.request.list(params)).await
    }

    pub(super) async fn list(&self, params: &ListParams) -> kube::Result<ObjectList<K>> {
        self.list_decoded(params).await.map(only_objects)
    }

    /// Lists in pages, and keeps what `reduce` makes of each object.
    pub(super) async fn list_in_pages<T>(
        &self,
        params: &ListParams,
        reduce: impl Fn(K) -> Option<T>,
    ) -> kube::Result<Vec<T>> {
        read_pages(params, |page| async move { self.list(&page).await }, reduce).await
    }

    /// Like [`Api::list_in_pages`], with only the metadata of each object.
    pub(super) async fn list_metadata_in_pages<T>(
        &self,
        params: &ListParams,
        reduce: impl Fn(PartialObjectMeta<K>) -> Option<T>,
    ) -> kube::Result<Vec<T>> {
        let read = |page| async move { self.list_metadata(&page).await };
        read_pages(params, read, reduce).await
    }

    /// Lists with a single request, and decodes only the fields that `T` has. The API server compresses a large response, which is then
    /// decoded while it is decompressed, so that its text is never in memory.
    pub(super) async fn list_as<T: DeserializeOwned + Clone>(
        &self,
        params: &ListParams,
    ) -> kube::Result<Vec<T>> {
        let mut request = self
            .request
            .list(params)
            .map_err(kube::Error::BuildRequest)?;
        request.extensions_mut().insert(KeepCompressed);
        let (parts, body) = self
            .client
            .send(request.map(Body::from))
            .await?
            .into_parts();
        let body = body.collect_bytes().await?;
        if !parts.status.is_success() {
            return Err(rejection(parts.status, &body));
        }
        if let Some(reader) = compression::reader(&parts, &body)
            && let Ok(list) = serde_json::from_reader::<_, ObjectList<T>>(reader)
        {
            return Ok(list.items);
        }
        // The response is not compressed, or has an object that needs the repairs of `decode`.
        let body = compression::decompressed(&parts, &body)
            .map_err(|error| kube::Error::Service(error.into()))?;
        let list = decode::list(&String::from_utf8_lossy(&body), &self.kind);
        Ok(only_objects(list.map_err(kube::Error::SerdeError)?).items)
    }

    pub(super) async fn list_metadata(
        &self,
        params: &ListParams,
    ) -> kube::Result<ObjectList<PartialObjectMeta<K>>> {
        let request = self.request.list_metadata(params);
        self.request_list(request).await.map(only_objects)
    }

    pub(super) async fn watch(
        &self,
        params: &WatchParams,
        version: &str,
    ) -> kube::Result<WatchEvents<K>> {
        let request = self
            .request
            .watch(params, version)
            .map_err(kube::Error::BuildRequest)?;
        let body = Box::pin(self.client.request_stream(request).await?);
        let events = stream::unfold((body, self.kind.clone()), |(mut body, kind)| async move {
            let mut line = Vec::new();
            let event = match body.read_until(b'\n', &mut line).await {
                Ok(_) => decode_line(&String::from_utf8_lossy(&line), &kind)?,
                Err(error) if is_unexpected_eof(&error) => return None,
                Err(error) => Err(kube::Error::ReadEvents(error)),
            };
            Some((event, (body, kind)))
        });
        Ok(events.boxed())
    }

    pub(super) async fn create(&self, params: &PostParams, object: &K) -> kube::Result<K>
    where
        K: Serialize,
    {
        let request = self.request.create(params, encode(object)?);
        Ok(self.request_object(request).await?.object)
    }

    pub(super) async fn replace(
        &self,
        name: &str,
        params: &PostParams,
        object: &K,
    ) -> kube::Result<K>
    where
        K: Serialize,
    {
        let request = self.request.replace(name, params, encode(object)?);
        Ok(self.request_object(request).await?.object)
    }

    pub(super) async fn replace_status(
        &self,
        name: &str,
        params: &PostParams,
        object: &impl Serialize,
    ) -> kube::Result<()> {
        let request = self
            .request
            .replace_subresource("status", name, params, encode(object)?);
        self.send(request).await.map(drop)
    }

    pub(super) async fn patch(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<impl Serialize>,
    ) -> kube::Result<K> {
        let request = self.request.patch(name, params, patch);
        Ok(self.request_object(request).await?.object)
    }

    pub(super) async fn patch_status(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<impl Serialize>,
    ) -> kube::Result<K> {
        let request = self
            .request
            .patch_subresource("status", name, params, patch);
        Ok(self.request_object(request).await?.object)
    }

    pub(super) async fn delete(&self, name: &str, params: &DeleteParams) -> kube::Result<()> {
        self.send(self.request.delete(name, params)).await.map(drop)
    }
}

/// Starts again, after a backoff, if the list expires between two pages because etcd was compacted.
async fn read_pages<K: Clone, T, F>(
    params: &ListParams,
    read: impl Fn(ListParams) -> F,
    reduce: impl Fn(K) -> Option<T>,
) -> kube::Result<Vec<T>>
where
    F: Future<Output = kube::Result<ObjectList<K>>>,
{
    let mut params = params.clone().limit(PAGE_SIZE);
    let mut reduced = Vec::new();
    let mut backoff = Backoff::new(Limits::DEFAULT);
    loop {
        let page = match read(params.clone()).await {
            Err(error) if params.continue_token.is_some() && status_code(&error) == Some(410) => {
                tracing::warn!(
                    op = "apiRequest",
                    error = describe(&error),
                    "a list has expired between two pages, starting it again"
                );
                params.continue_token = None;
                reduced.clear();
                sleep(backoff.delay_after(&error)).await;
                continue;
            }
            page => page?,
        };
        reduced.extend(page.items.into_iter().filter_map(&reduce));
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(reduced);
        }
    }
}

/// The error for a response that is no success. A proxy in front of the API server may send plain text instead of a `Status`.
fn rejection(code: http::StatusCode, body: &[u8]) -> kube::Error {
    let status = serde_json::from_slice(body)
        .unwrap_or_else(|_| Status::failure(String::from_utf8_lossy(body).trim(), ""));
    kube::Error::Api(status.with_code(code.as_u16()).boxed())
}

fn encode(object: &impl Serialize) -> kube::Result<Vec<u8>> {
    serde_json::to_vec(object).map_err(kube::Error::SerdeError)
}

fn only_objects<K: Clone>(list: ObjectList<Decoded<K>>) -> ObjectList<K> {
    ObjectList {
        types: list.types,
        metadata: list.metadata,
        items: list.items.into_iter().map(|item| item.object).collect(),
    }
}

/// Returns `None` if the watch has ended before or within this line.
fn decode_line<K: DeserializeOwned>(
    line: &str,
    kind: &str,
) -> Option<kube::Result<WatchEvent<Decoded<K>>>> {
    match decode::event(line, kind) {
        Ok(event) => Some(Ok(event)),
        Err(error) if error.is_eof() => None,
        Err(error) => Some(Err(match serde_json::from_str::<Status>(line) {
            // All fields of a `Status` are optional, so only its code tells it from other JSON.
            Ok(status) if status.code != 0 => kube::Error::Api(status.boxed()),
            _ => kube::Error::SerdeError(error),
        })),
    }
}

/// Proxies close an idle watch without the last HTTP chunk or TLS's `close_notify`. As in kube, that counts as the end of the watch.
fn is_unexpected_eof(error: &io::Error) -> bool {
    let first: &dyn Error = error;
    std::iter::successors(Some(first), |&cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

#[cfg(test)]
mod tests;
