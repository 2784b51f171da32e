//! The Helm chart, with a real Helm, etcd, kube-apiserver and kube-controller-manager. [`node`]
//! stands in for the scheduler, the kubelet and DNS, and runs the pods as processes.

mod control_plane;
mod lifecycle;
mod node;
mod pod;
mod shell;

use anyhow::Result;
use dm_tests::process::binary;

use crate::helm::shell::Shell;

#[test]
fn a_password_secret_can_be_combined_with_other_password_directories() -> Result<()> {
    let values = "image.repository=dm,passwordSecret=a,extraPasswordPaths={/iam}";
    let rendered = Shell::new()?.run(&format!("helm template \"$CHART\" --set '{values}'"))?;
    assert_eq!(rendered.matches("--allowed-password-paths=/etc/dm/passwords,/iam\n").count(), 2);
    Ok(())
}

#[test]
fn a_task_adds_proxies_whose_flags_the_program_knows() -> Result<()> {
    let shell = Shell::new()?;
    let render = "helm template \"$CHART\" -f \"$CASE/values.yaml\"";
    assert!(!shell.run(render)?.contains("dm-proxy"));

    let values = "proxy.task=shop,proxy.accountsSecret=a,proxy.listenTlsSecret=b,\
                  proxy.tokenSecret=c,tls.proxySecret=dm-proxy-tls,clusterTokenSecret=dm-members";
    let rendered =
        shell.run(&format!("{render} --set {values} --show-only templates/proxy.yaml"))?;

    let help = shell.run(&format!("'{}' --help", binary("dm-proxy")?.display()))?;
    assert!(
        rendered.contains("- --task=shop\n") && rendered.contains("dm-proxy-tls"),
        "{rendered}"
    );

    for secret in ["dm-worker-tls", "dm-members", "dm-passwords", "dm-admin"] {
        assert!(!rendered.contains(secret), "a proxy gets {secret}:\n{rendered}");
    }

    for (flag, _) in
        rendered.lines().filter_map(|line| line.trim().strip_prefix("- --")?.split_once('='))
    {
        assert!(help.contains(&format!("--{flag} <")), "{flag}");
    }

    Ok(())
}

#[test]
fn the_chart_passes_lint_and_refuses_unsafe_values() -> Result<()> {
    let shell = Shell::new()?;
    for values in [
        "--set image.repository=dm,proxy.task=shop,proxy.tokenSecret=a",
        "-f \"$CASE/values.yaml\"",
    ] {
        shell.run(&format!("helm lint --strict \"$CHART\" {values}"))?;
    }

    for (value, message) in [
        ("image.repository=", "set image.repository"),
        ("master.replicas=2", "at least 3"),
        ("tls.masterSecret=a", "set both"),
        ("proxy.task=shop,tls.masterSecret=a,tls.workerSecret=b", "set tls.proxySecret"),
        ("proxy.task=shop", "set proxy.tokenSecret"),
        ("master.replicas=3 --is-upgrade", "DM_TRUSTED_NETWORK"),
        ("adminTokenSecret=a,trustedNetwork=true --is-upgrade", "DM_CLUSTER_TOKEN"),
        ("master.antiAffinity=soft", "required or preferred"),
    ] {
        shell.fails(
            &format!("helm template \"$CHART\" --set image.repository=dm --set {value}"),
            message,
        )?;
    }

    Ok(())
}
