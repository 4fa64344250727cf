//! The mistakes that people make. Each operation applies to every setup, object and field that it fits.

use ferrolb_compat::names::ANNOTATION_ALLOCATED_FROM_POOL;
use ferrolb_core::view::FOREIGN_ANNOTATIONS;
use serde_json::{Value, json};

use super::outside::Outside;
use super::setups::Setup;
use super::typos::{ADDRESS_CHANGES, KEY_CHANGES, LINE_CHANGES, TEXT_CHANGES};

#[derive(Debug)]
pub(super) struct Mistake {
    pub(super) what: String,
    /// Each of these words names it.
    pub(super) names: Vec<String>,
    /// Whether the files alone show it.
    pub(super) is_in_files: bool,
    /// What is wrong outside of the manifests.
    pub(super) outside: Outside,
    setup: Vec<Value>,
    changed: Vec<Value>,
    /// The object that was changed, and the pointer to the value, or to the new key.
    place: (usize, String),
}

impl Mistake {
    /// The manifests as written.
    pub(super) fn objects(&self) -> Vec<Value> {
        render(&self.changed)
    }

    pub(super) fn original(&self) -> Vec<Value> {
        render(&self.setup)
    }

    /// Does what a text advises, if it says exactly what to write.
    pub(super) fn follow(&self, text: &str) -> Option<Vec<Value>> {
        let quoted = |start: &str, end: &str| {
            let (_, rest) = text.split_once(start)?;
            Some(rest.split_once(end)?.0.to_owned())
        };
        let mut changed = self.changed.clone();
        let (index, pointer) = &self.place;
        let is_clear = !pointer.is_empty() && !text.contains("` or `");
        let object = changed.get_mut(*index).filter(|_| is_clear)?;
        if let Some(name) = quoted("did you mean `", "`") {
            let (parent, key) = pointer.rsplit_once('/')?;
            let fields = object.pointer_mut(parent)?.as_object_mut()?;
            let value = fields.remove(&unescaped(key))?;
            fields.insert(name, value);
        } else {
            let value = quoted("(write ", ")").filter(|value| !value.contains(' '))?;
            *object.pointer_mut(pointer)? = json!(value);
        }
        Some(render(&changed))
    }
}

/// Writes the mappings in the data of ConfigMaps as text.
pub(super) fn render(objects: &[Value]) -> Vec<Value> {
    let mut objects = objects.to_vec();
    for object in objects
        .iter_mut()
        .filter(|object| object["kind"] == "ConfigMap")
    {
        for value in object["data"]
            .as_object_mut()
            .into_iter()
            .flat_map(|data| data.values_mut())
        {
            if value.is_object() {
                *value = json!(serde_yaml::to_string(value).unwrap());
            }
        }
    }
    objects
}

/// A field of an object.
struct Place<'a> {
    pointer: String,
    key: &'a str,
    value: &'a Value,
}

/// Words that other texts have, too. They name a mistake only in quotes or with their path.
const COMMON: [&str; 10] = [
    "name",
    "addresses",
    "config",
    "spec",
    "data",
    "port",
    "ports",
    "type",
    "key",
    "values",
];

/// Without them, something else is wanted, and all works as written.
const FREE_CHOICES: [&str; 16] = [
    "address-pool",
    "annotations",
    "auto-assign",
    "autoAssign",
    "bgp-advertisements",
    "communities",
    "loadBalancerIP",
    "loadBalancerIPs",
    "localPref",
    "localpref",
    "namespaces",
    "serviceAllocation",
    "serviceSelectors",
    "type",
    // The API server refuses an object without a name, and one without a namespace is in `default`.
    "metadata",
    "namespace",
];

/// How texts can name a field, and those that contain it.
fn words(pointer: &str, key: &str) -> Vec<String> {
    let fields = pointer.split('/').skip(2).chain([key]).map(unescaped);
    let fields = fields.filter(|field| !field.is_empty() && field.parse::<usize>().is_err());
    fields.flat_map(|field| word(&field)).collect()
}

/// An annotation without its prefix, because two prefixes mean the same.
fn plain(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}

fn word(key: &str) -> Vec<String> {
    let key = plain(key);
    if COMMON.contains(&key) {
        vec![
            format!(".{key}"),
            format!("\"{key}\""),
            format!("`{key}`"),
            format!("missing {key}"),
        ]
    } else {
        let mut words = vec![key.to_owned()];
        // `bfd-profiles` lists what texts call `bfd profile` or `profile`.
        if let Some(one) = key.strip_suffix('s') {
            let last = one.rsplit('-').next().unwrap_or(one);
            words.extend([one.replace('-', " "), last.to_owned()]);
        }
        if key.to_lowercase().contains("password") {
            words.push("password".to_owned());
        }
        words
    }
}

/// As texts quote it, if it would not be seen otherwise.
fn quoted(text: &str) -> String {
    if text.trim() == text {
        text.to_owned()
    } else {
        format!("{text:?}")
    }
}

fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

fn unescaped(key: &str) -> String {
    key.replace("~1", "/").replace("~0", "~")
}

/// All fields below a value.
fn places<'a>(pointer: &str, key: &'a str, value: &'a Value, all: &mut Vec<Place<'a>>) {
    all.push(Place {
        pointer: pointer.to_owned(),
        key,
        value,
    });
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                places(&format!("{pointer}/{}", escaped(key)), key, value, all);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                places(&format!("{pointer}/{index}"), key, item, all);
            }
        }
        _ => {}
    }
}

/// What `kubectl get -o yaml` shows, and users do not write.
const GENERATED: [(&str, &str, &str); 5] = [
    ("metadata", "creationTimestamp", "'2024-05-06T07:08:09Z'"),
    ("metadata", "generation", "3"),
    ("metadata", "managedFields", "[{manager: kubectl}]"),
    ("metadata", "uid", "7a1f4c1e-0d52-4c9a-8f43-1d2c3b4a5968"),
    ("status", "loadBalancer", "{ingress: [{ip: 192.0.2.77}]}"),
];

/// What depends on pods, nodes or routers.
const NOT_IN_FILES: [&str; 8] = [
    "/selector",
    "/nodeSelectors",
    "/node-selectors",
    "/interfaces",
    "assword",
    "/peer",
    "my-asn",
    "myASN",
];

/// All mistakes in a setup.
pub(super) fn mistakes(setup: &Setup) -> Vec<Mistake> {
    let objects = setup.objects();
    let mut all = Vec::new();
    for (index, object) in objects.iter().enumerate() {
        let [kind, name] =
            [&object["kind"], &object["metadata"]["name"]].map(|value| value.as_str().unwrap());
        let mut add_any =
            |what: &str, place: &str, names: Vec<String>, change: &dyn Fn(&mut Vec<Value>)| {
                let mut changed = objects.clone();
                change(&mut changed);
                all.push(Mistake {
                    what: format!("{kind} {name}: {what}"),
                    names,
                    // A missing object can be in another file.
                    is_in_files: kind != "Node"
                        && what != "missing"
                        && !NOT_IN_FILES.iter().any(|word| what.contains(word)),
                    outside: Outside::Nothing,
                    setup: objects.clone(),
                    changed,
                    place: (index, place.to_owned()),
                });
            };
        let is_config = !["Service", "Node"].contains(&kind);
        if is_config {
            change_object(index, object, &mut add_any);
        }
        if kind == "Service" {
            change_service(index, object, &mut add_any);
        }
        if kind == "ConfigMap" {
            change_text(index, object, &mut add_any);
        }
        let mut add = |what: &str, place: &str, names: Vec<String>, change: &dyn Fn(&mut Value)| {
            add_any(what, place, names, &|objects| change(&mut objects[index]));
        };
        let mut fields = Vec::new();
        places("", "", object, &mut fields);
        if kind != "Node" {
            let names = GENERATED.map(|(_, key, _)| key.to_owned()).into();
            add("copied from the cluster", "", names, &|object| {
                let is_service = object["kind"] == "Service";
                let fields = GENERATED.into_iter();
                for (parent, key, value) in fields.filter(|field| is_service || field.0 != "status")
                {
                    object[parent][key] = serde_yaml::from_str(value).unwrap();
                }
            });
        }
        // Another name of a Service is no mistake, and of a Node people write only the labels.
        let is_free = |place: &Place<'_>| {
            ["/apiVersion", "/kind"].contains(&&*place.pointer)
                || place.pointer == "/metadata/name" && !is_config
                || kind == "Node" && !place.pointer.starts_with("/metadata/labels")
        };
        fields.retain(|place| !is_free(place));
        for place in &fields {
            change_value(place, &mut add);
            change_keys(place, &mut add);
        }
    }
    for (outside, names) in Outside::all() {
        all.push(Mistake {
            what: format!("outside: {outside:?}"),
            names: names.into_iter().map(str::to_owned).collect(),
            is_in_files: false,
            outside,
            setup: objects.clone(),
            changed: objects.clone(),
            place: (0, String::new()),
        });
    }
    all
}

fn change_object(index: usize, object: &Value, add: &mut AddAny<'_>) {
    let [kind, name] = [&object["kind"], &object["metadata"]["name"]]
        .map(|value| value.as_str().unwrap().to_owned());
    let word = match &*kind {
        "IPAddressPool" => "pool",
        "BGPPeer" => "peer",
        "BFDProfile" => "profile",
        "Community" => "community",
        kind => kind,
    };
    add(
        "missing",
        "",
        vec![word.to_owned(), name.clone()],
        &|objects| drop(objects.remove(index)),
    );
    let place = vec![
        "default".to_owned(),
        "metallb-system".to_owned(),
        format!("{name:?}"),
    ];
    add("in another namespace", "", place, &|objects| {
        objects[index]["metadata"]["namespace"] = json!("default")
    });
    if let Some([_, _]) = object["spec"]["addresses"].as_array().map(Vec::as_slice) {
        // A Service that requests both of its IPs gets the second advice.
        let names = vec!["into one pool".to_owned(), "merge the pools".to_owned()];
        add("a pool for each family", "", names, &|objects| {
            let mut second = objects[index].clone();
            second["metadata"]["name"] = json!(format!("{name}-v6"));
            for (pool, other) in [(&mut objects[index], 1), (&mut second, 0)] {
                pool["spec"]["addresses"]
                    .as_array_mut()
                    .unwrap()
                    .remove(other);
            }
            objects.push(second);
        });
    }
    let copy = format!("{name}-2");
    add("twice", "", vec![copy.clone()], &|objects| {
        let mut second = objects[index].clone();
        second["metadata"]["name"] = json!(copy);
        objects.push(second);
    });
}

/// What people copy from other Services, charts and guides.
fn change_service(index: usize, object: &Value, add: &mut AddAny<'_>) {
    for (what, place, name, value) in [
        (
            "the class of nobody",
            "/spec",
            "loadBalancerClass",
            "metallb",
        ),
        (
            "the policy of a chart",
            "/spec",
            "ipFamilyPolicy",
            "PreferDualStack",
        ),
        (
            "an annotation of the status",
            "/metadata/annotations",
            ANNOTATION_ALLOCATED_FROM_POOL,
            "guests",
        ),
    ] {
        if object
            .pointer(place)
            .is_none_or(|fields| fields[name].is_null())
        {
            add(what, "", word(name), &|objects| {
                let steps = place.split('/').skip(1);
                let fields = steps.fold(&mut objects[index], |fields, step| &mut fields[step]);
                fields[name] = json!(value);
            });
        }
    }
    if object["metadata"].to_string().contains("loadBalancerIPs") {
        add(
            "requested twice",
            "",
            word("svc.Spec.LoadBalancerIP"),
            &|objects| {
                objects[index]["spec"]["loadBalancerIP"] = json!("10.1.0.15");
            },
        );
    }
    let annotations = object["metadata"]["annotations"].as_object();
    for (key, value) in annotations.into_iter().flatten() {
        let same = FOREIGN_ANNOTATIONS
            .iter()
            .filter(|(_, ours)| key.ends_with(ours));
        for (foreign, _) in same {
            let place = format!("/metadata/annotations/{}", escaped(foreign));
            let what = format!("the annotation of another load balancer: {foreign}");
            let names = [*foreign, plain(key)].map(str::to_owned).into();
            add(&what, &place, names, &|objects| {
                let annotations = &mut objects[index]["metadata"]["annotations"];
                annotations.as_object_mut().unwrap().remove(key);
                annotations[*foreign] = value.clone();
            });
        }
    }
    for (key, value) in annotations.into_iter().flatten() {
        let what = format!("among the labels: {key}");
        add(&what, "", vec![plain(key).to_owned()], &|objects| {
            let metadata = &mut objects[index]["metadata"];
            metadata["annotations"].as_object_mut().unwrap().remove(key);
            metadata["labels"][key] = value.clone();
        });
    }
    if let Some(ip) = object["spec"]["loadBalancerIP"].as_str() {
        let names = vec!["externalIPs".to_owned()];
        add("an external address", "", names, &|objects| {
            let spec = objects[index]["spec"].as_object_mut().unwrap();
            spec.remove("loadBalancerIP");
            spec.insert("externalIPs".to_owned(), json!([ip]));
        });
    }
    // With the same request.
    let name = format!("{}-2", object["metadata"]["name"].as_str().unwrap());
    let holder = object["metadata"]["name"].as_str().unwrap().to_owned();
    add(
        "another Service with the same request",
        "",
        vec![holder],
        &|objects| {
            let mut second = objects[index].clone();
            second["metadata"]["name"] = json!(name);
            objects.push(second);
        },
    );
}

/// What an editor or a web page does to the text in a ConfigMap.
fn change_text(index: usize, object: &Value, add: &mut AddAny<'_>) {
    let text = serde_yaml::to_string(&object["data"]["config"]).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let key = |line: &&str| {
        let key = line.trim_start_matches([' ', '-']).split(':').next();
        key.unwrap_or_default().to_owned()
    };
    for (number, line) in lines.iter().enumerate() {
        for (what, change) in LINE_CHANGES {
            let Some(new) = change(line) else {
                continue;
            };
            let near = lines.iter().skip(number.saturating_sub(1)).take(3);
            let near = near.map(key).flat_map(|key| [format!("-{key}"), key]);
            let names = near.chain(["tab", "list item", "\"-\""].map(str::to_owned));
            let what = format!("{what}: {:?}", line.trim());
            add(&what, "", names.collect(), &|objects| {
                let mut lines = lines.clone();
                lines[number] = &new;
                objects[index]["data"]["config"] = json!(lines.join("\n") + "\n");
            });
        }
    }
}

type AddAny<'a> = dyn FnMut(&str, &str, Vec<String>, &dyn Fn(&mut Vec<Value>)) + 'a;

type Add<'a> = dyn FnMut(&str, &str, Vec<String>, &dyn Fn(&mut Value)) + 'a;

fn change_value(place: &Place<'_>, add: &mut Add<'_>) {
    let Place {
        pointer,
        key,
        value,
    } = place;
    let mut replace = |what: &str, new: Value| {
        let what = format!("{pointer}: {what}: {new}");
        let texts = [*value, &new].map(|value| value.as_str().unwrap_or_default());
        let shown = texts
            .into_iter()
            .filter(|text| !text.is_empty())
            .map(quoted);
        // Of a list, texts can name only the items that differ.
        let items = texts[1].split(',').filter(|item| !texts[0].contains(item));
        let items = items.filter(|item| !item.is_empty()).map(quoted);
        let names = shown.chain(items).chain(words(pointer, key)).collect();
        add(&what, pointer, names, &|object| {
            *object.pointer_mut(pointer).unwrap() = new.clone()
        });
    };
    match value {
        Value::String(text) => {
            for (what, change) in TEXT_CHANGES.iter().chain(&ADDRESS_CHANGES) {
                if let Some(new) = change(text) {
                    replace(what, json!(new));
                }
            }
        }
        Value::Number(number) => replace("a number in quotes", json!(number.to_string())),
        Value::Bool(value) => replace("a boolean in quotes", json!(value.to_string())),
        Value::Array(items) if items.len() == 1 => {
            replace("no list", items[0].clone());
            let is_address = |text: &&str| text.contains("0.");
            if let Some(text) = items[0].as_str().filter(is_address) {
                let characters = text.chars().map(|c| json!(c.to_string()));
                replace("a text in characters", characters.collect());
            }
        }
        _ => {}
    }
}

fn change_keys(place: &Place<'_>, add: &mut Add<'_>) {
    let Value::Object(fields) = place.value else {
        return;
    };
    let pointer = &place.pointer;
    for (key, value) in fields.iter().filter(|_| !pointer.is_empty()) {
        let names = words(pointer, key);
        for (what, change) in KEY_CHANGES {
            if let Some(new) = change(key) {
                let what = format!("{pointer}/{key}: {what}: {new}");
                let names = [&names[..], &word(&new)].concat();
                let place = format!("{pointer}/{}", escaped(&new));
                add(&what, &place, names, &|object| {
                    let value = remove(object, pointer, key);
                    object.pointer_mut(pointer).unwrap()[&new] = value;
                });
            }
        }
        if !FREE_CHOICES.contains(&plain(key)) && pointer != "/metadata" {
            let without = format!("{pointer}/{key}: missing");
            // The protocol that is used instead.
            let other = (*key == "protocol").then(|| "TCP".to_owned());
            let names = names.iter().cloned().chain(other).collect();
            add(&without, "", names, &|object| {
                remove(object, pointer, key);
            });
        }
        add(
            &format!("{pointer}/{key}: one level too high"),
            "",
            names.clone(),
            &|object| {
                let value = remove(object, pointer, key);
                let mut parent = pointer.rsplit_once('/').unwrap().0;
                while object.pointer(parent).is_some_and(Value::is_array) {
                    parent = parent.rsplit_once('/').unwrap().0;
                }
                object.pointer_mut(parent).unwrap()[key] = value;
            },
        );
        let others = fields.iter().skip_while(|(other, _)| *other != key).skip(1);
        let is_alike = |other: &Value| {
            value.is_string() && other.is_string() || value.is_number() && other.is_number()
        };
        for (other, second) in
            others.filter(|(_, candidate)| is_alike(candidate) && *candidate != value)
        {
            let values = [value, second]
                .map(|value| value.as_str().map_or(value.to_string(), str::to_owned));
            let names = [&names[..], &word(other), &values].concat();
            add(
                &format!("{pointer}: exchanged {key} and {other}"),
                "",
                names,
                &|object| {
                    let fields = object.pointer_mut(pointer).unwrap();
                    fields[key] = second.clone();
                    fields[other] = value.clone();
                },
            );
        }
    }
}

fn remove(object: &mut Value, pointer: &str, key: &str) -> Value {
    let fields = object
        .pointer_mut(pointer)
        .unwrap()
        .as_object_mut()
        .unwrap();
    fields.remove(key).unwrap()
}
