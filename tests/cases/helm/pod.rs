//! Runs a pod's container as a process with its own IP address, and with the user, environment,
//! volumes and probes of its specification.

use std::{
    fs, fs::Permissions, os::unix::fs::PermissionsExt, path::Path, process::Command, time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use dm_tests::{
    http,
    process::{Process, binary},
};
use serde_json::Value;

use crate::helm::{
    control_plane::{get, items, text},
    shell::{CASE, Shell, output},
};

pub(crate) struct Pod {
    pub(crate) ip: String,
    pub(crate) process: Process,
    /// As last reported to the API server.
    pub(crate) is_ready: Option<bool>,
    pub(crate) is_terminating: bool,
    namespace: String,
    container: Value,
    /// The arguments of `env` that lead into the container.
    entry: Vec<String>,
}

impl Pod {
    /// `number` is the last byte of its address.
    pub(crate) fn start(shell: &Shell, pod: &Value, number: u8) -> Result<Self> {
        let ip = format!("10.42.0.{number}");
        let namespace = format!("pod{number}");
        let folder = shell.folder().join(&namespace);
        let container = pod["spec"]["containers"][0].clone();
        ensure!(container["securityContext"]["readOnlyRootFilesystem"] == true);

        shell.run(&format!(
            "mkdir {namespace}
             ip netns add {namespace}
             ip link add name {namespace} master pods up type veth peer name eth0 netns {namespace}
             ip -n {namespace} address add {ip}/24 dev eth0
             ip -n {namespace} link set eth0 up
             ip -n {namespace} link set lo up"
        ))?;
        write_mounts(&folder, &pod["spec"])?;

        let mut args: Vec<String> =
            items(&container["args"]).iter().map(|arg| text(arg).to_owned()).collect();
        let mut entry = vec!["--unset=DM_TRUSTED_NETWORK".to_owned()];
        for variable in items(&container["env"]) {
            let name = text(&variable["name"]);
            let value = value_of(variable, pod, &ip)?;
            args.iter_mut().for_each(|arg| *arg = arg.replace(&format!("$({name})"), &value));
            entry.push(format!("{name}={value}"));
        }

        entry.extend(
            format!("nsenter --net=/run/netns/{namespace} unshare --mount sh")
                .split(' ')
                .map(str::to_owned),
        );
        entry.extend([
            format!("{CASE}/container.sh"),
            folder.display().to_string(),
            pod["spec"]["securityContext"]["runAsUser"].to_string(),
            text(&container["workingDir"]).to_owned(),
        ]);

        let program = binary(text(&container["command"][0]))?.display().to_string();
        let line = [entry.clone(), vec![program], args].concat();
        let process =
            Process::start(&folder, text(&pod["metadata"]["name"]), "/usr/bin/env", &line, &[])?;

        Ok(Self { ip, process, is_ready: None, is_terminating: false, namespace, container, entry })
    }

    /// `kubectl exec -i`.
    pub(crate) fn exec(&self, program: &str, args: &str, input: &str) -> Result<String> {
        output(
            Command::new("env").args(&self.entry).arg(binary(program)?).args(args.split(' ')),
            input,
        )
    }

    /// The status code of a probe such as `readinessProbe`; `None` without a response.
    pub(crate) async fn probe(&self, kind: &str) -> Option<u16> {
        let probe = &self.container[kind];
        let ports = items(&self.container["ports"]);
        let port = ports.iter().find(|port| port["name"] == probe["httpGet"]["port"])?;
        let addr = format!("{}:{}", self.ip, port["containerPort"]);
        let limit = Duration::from_secs(probe["timeoutSeconds"].as_u64()?);
        let answer = http::get_within(limit, &addr, text(&probe["httpGet"]["path"])).await.ok()?;

        answer.head.split(' ').nth(1)?.parse().ok()
    }

    /// Unplugs the pod and then kills it, so that its address neither answers nor refuses
    /// connections.
    pub(crate) fn destroy(mut self, shell: &Shell) -> Result<()> {
        shell.run(&format!("ip link delete {}", self.namespace))?;
        self.process.kill()
    }
}

fn value_of(variable: &Value, pod: &Value, ip: &str) -> Result<String> {
    if let Some(secret) = variable["valueFrom"].get("secretKeyRef") {
        return decode(
            &get(&format!("secrets/{}", text(&secret["name"])))?["data"][text(&secret["key"])],
        );
    }
    match text(&variable["valueFrom"]["fieldRef"]["fieldPath"]) {
        "" => Ok(text(&variable["value"]).to_owned()),
        "metadata.name" => Ok(text(&pod["metadata"]["name"]).to_owned()),
        "status.podIP" => Ok(ip.to_owned()),
        other => bail!("the field {other} is not supported"),
    }
}

/// Creates the volumes and lists them for `container.sh`. A claim's folder outlives the pod.
fn write_mounts(folder: &Path, spec: &Value) -> Result<()> {
    let mut lines = format!("ro /etc/hosts {}\n", folder.with_file_name("hosts").display());
    for mount in items(&spec["containers"][0]["volumeMounts"]) {
        let volume = items(&spec["volumes"])
            .iter()
            .find(|it| it["name"] == mount["name"])
            .context("find a volume")?;
        let source = match volume["persistentVolumeClaim"]["claimName"].as_str() {
            Some(claim) => folder.with_file_name(text(
                &get(&format!("persistentvolumeclaims/{claim}"))?["metadata"]["uid"],
            )),
            None => folder.join(text(&volume["name"])),
        };
        fs::create_dir_all(&source)?;

        if let Some(secret) = volume["secret"]["secretName"].as_str() {
            for (key, value) in
                get(&format!("secrets/{secret}"))?["data"].as_object().context("read a secret")?
            {
                fs::write(source.join(key), decode(value)?)?;
                let mode = volume["secret"]["defaultMode"].as_u64().context("read a mode")?;
                fs::set_permissions(source.join(key), Permissions::from_mode(mode.try_into()?))?;
            }
        }

        let mode = if mount["readOnly"] == true { "ro" } else { "rw" };
        lines += &format!("{mode} {} {}\n", text(&mount["mountPath"]), source.display());
    }

    Ok(fs::write(folder.join("mounts"), lines)?)
}

fn decode(value: &Value) -> Result<String> {
    Ok(String::from_utf8(BASE64_STANDARD.decode(value.as_str().context("find a secret's key")?)?)?)
}
