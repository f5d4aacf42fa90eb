//! The commands against a server whose certificate is from `openssl req -x509`.

use super::*;
use crate::zeo::standalone;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_accept_a_server_certificate_from_openssl_req() {
    let workspace = Workspace::new();
    let history = generated(3);
    workspace.write("Data.fs", &history);
    let named = "-addext subjectAltName=IP:127.0.0.1";
    for (name, more) in [
        ("plain", String::new()),
        ("named", named.to_owned()),
        ("issued", format!("{named} -CA plain.crt -CAkey plain.key")),
    ] {
        let line = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
             -keyout {name}.key -out {name}.crt {more}"
        );
        let mut openssl = Command::new("openssl");
        openssl
            .args(line.split_whitespace())
            .current_dir(&workspace.0);
        let output = openssl.output().expect("OpenSSL is installed");
        assert!(output.status.success(), "{output:?}");
    }
    for (name, ca, other) in [
        ("plain", "plain", "named"),
        ("named", "named", "plain"),
        ("issued", "plain", "named"),
    ] {
        let flag = |flag, file: &str| format!("{flag}={}", workspace.path(file).display());
        let flags = [
            "--client-listen=127.0.0.1:0",
            &flag("--zeo-tls-cert", &format!("{name}.crt")),
            &flag("--zeo-tls-key", &format!("{name}.key")),
            &flag("--zeo-tls-ca", "plain.crt"),
        ];
        let (_node, address) = standalone::start(&workspace.path(name), &flags).await;
        let run = |command: &str, ca| {
            workspace.run(&format!(
                "{command} --server {address} --tls-ca {ca}.crt --tls-cert plain.crt \
                 --tls-key plain.key"
            ))
        };
        run("import Data.fs", ca).unwrap();
        run(&format!("export {name}.fs"), ca).unwrap();
        assert!(workspace.history(&format!("{name}.fs")) == history);
        let refusal = run("check", other).unwrap_err();
        assert!(refusal.contains("UnknownIssuer"), "{refusal}");
    }
}
