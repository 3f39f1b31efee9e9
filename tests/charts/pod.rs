//! Runs `quorate server --check` with the arguments and files that the first pod of the ZooKeeper chart would have.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::ROOT;

/// Returns the server's message as an error if it refuses the settings. A temporary folder stands for the pod's root.
pub fn check_settings(objects: &[Value]) -> anyhow::Result<()> {
    let set = objects.iter().find(|object| object["kind"] == "StatefulSet").context("no StatefulSet")?;
    let pod = &set["spec"]["template"]["spec"];
    let container = &pod["containers"][0];
    let folder = tempfile::tempdir()?;
    let root = folder.path().display();
    let relocate =
        |text: &str| text.replace("=/", &format!("={root}/")).replace("file:/", &format!("file:{root}/"));

    for mount in items(&container["volumeMounts"]) {
        let Some(volume) = items(&pod["volumes"]).find(|volume| volume["name"] == mount["name"]) else {
            continue;
        };
        let dir = format!("{root}{}", text(&mount["mountPath"]));
        fs::create_dir_all(&dir)?;
        for (name, mut content) in files(volume, objects)? {
            if ["zoo.cfg", "jaas.conf"].contains(&&*name) {
                content = relocate(str::from_utf8(&content)?).into();
            }
            fs::write(Path::new(&dir).join(name), content)?;
        }
    }

    let program = std::env::var("QUORATE_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_quorate").to_owned());
    let mut server = Command::new(program);
    server.current_dir(&folder).env_clear().env("POD_NAME", format!("{}-0", text(&set["metadata"]["name"])));
    for variable in items(&container["env"]) {
        server.env(text(&variable["name"]), text(&variable["value"]));
    }
    for argument in items(&container["args"]).map(text) {
        // Kubernetes replaces $(NAME).
        server.arg(relocate(argument.trim_start_matches('/')).replace("$(ZOO_MAX_CNXNS)", "5"));
    }
    let output = server.arg("--check").output().context("cannot run the server")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Returns the names and contents of the files in a volume.
fn files(volume: &Value, objects: &[Value]) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
    let (kind, name) = match (volume.get("secret"), volume.get("configMap")) {
        (Some(secret), _) => ("Secret", &secret["secretName"]),
        (_, Some(map)) => ("ConfigMap", &map["name"]),
        _ => return Ok(Vec::new()),
    };
    let rendered =
        objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == *name);
    let object = rendered.cloned().map_or_else(|| existing(kind), Ok)?;

    let mut files = Vec::new();
    for field in ["data", "stringData"] {
        for (key, content) in object[field].as_object().into_iter().flatten() {
            let is_encoded = kind == "Secret" && field == "data";
            let content =
                if is_encoded { BASE64_STANDARD.decode(text(content))? } else { text(content).into() };
            files.push((key.clone(), content));
        }
    }
    Ok(files)
}

/// Returns the stand-in for a ConfigMap or Secret that the user creates, with the keys that the tests name.
fn existing(kind: &str) -> anyhow::Result<Value> {
    if kind == "ConfigMap" {
        let file =
            "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=/data\nserver.1=localhost:2888:3888;2181";
        return Ok(json!({"data": {"zoo.cfg": file}}));
    }
    let store =
        |name| fs::read(format!("{ROOT}/tests/data/stores/{name}")).map(|it| BASE64_STANDARD.encode(it));
    Ok(json!({
        "data": {
            "tls.crt": store("member.pem")?, "tls.key": store("member.pem")?, "ca.crt": store("authority.pem")?,
            "k.jks": store("member.jks")?, "zookeeper.truststore.jks": store("authority.jks")?,
            "other.jks": store("both.jks")?,
        },
        "stringData": {
            "keystore-password": "changeit", "truststore-password": "changeit",
            "password": "x", "quorum-server-password": "x", "quorum-learner-password": "x",
        },
    }))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
