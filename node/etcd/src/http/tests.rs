//! Tests of the HTTP endpoints.

use http_body_util::BodyExt as _;

use super::*;

struct FixedHealth {
    broken: &'static [Check],
    alarms: &'static [&'static str],
    leader: bool,
}

const HEALTHY: FixedHealth = FixedHealth {
    broken: &[],
    alarms: &[],
    leader: true,
};

#[tonic::async_trait]
impl HealthSource for FixedHealth {
    async fn check(&self, check: Check) -> Result<(), String> {
        if self.broken.contains(&check) {
            Err("injected failure".to_owned())
        } else {
            Ok(())
        }
    }

    fn alarms(&self) -> Vec<&'static str> {
        self.alarms.to_vec()
    }

    fn knows_leader(&self) -> bool {
        self.leader
    }
}

async fn get(health: FixedHealth, url: &str) -> (u16, String) {
    let api = HttpApi::new(Arc::new(health), Registry::new()).unwrap();
    let response = api.handle(&Request::get(url).body(()).unwrap()).await;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn healthy_node_responds_like_etcd() {
    let expected = [
        ("/health", r#"{"health":"true","reason":""}"#),
        (
            "/health?serializable=true",
            r#"{"health":"true","reason":""}"#,
        ),
        ("/livez", "ok\n"),
        ("/readyz", "ok\n"),
        ("/livez?verbose", "[+]serializable_read ok\nok\n"),
        (
            "/readyz?verbose&exclude=non_learner",
            "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n",
        ),
        ("/readyz/non_learner", "ok\n"),
        (
            "/version",
            r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#,
        ),
    ];
    for (url, body) in expected {
        assert_eq!(get(HEALTHY, url).await, (200, body.to_owned()), "{url}");
    }
}

#[tokio::test]
async fn node_without_a_primary_is_unhealthy_but_live() {
    let no_primary = || FixedHealth {
        leader: false,
        broken: &[Check::LinearizableRead],
        ..HEALTHY
    };
    let (status, body) = get(no_primary(), "/health").await;
    assert_eq!(
        (status, body.as_str()),
        (
            503,
            "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n"
        )
    );
    assert_eq!(get(no_primary(), "/health?serializable=true").await.0, 200);
    assert_eq!(get(no_primary(), "/livez").await.0, 200);
    let (status, body) = get(no_primary(), "/readyz").await;
    assert_eq!(status, 503);
    assert!(
        body.contains("[-]linearizable_read failed: injected failure\n"),
        "{body}"
    );
}

#[tokio::test]
async fn alarm_fails_the_health_check_unless_excluded() {
    let full = || FixedHealth {
        alarms: &["NOSPACE"],
        ..HEALTHY
    };
    assert_eq!(
        get(full(), "/health").await,
        (
            503,
            "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n".to_owned()
        )
    );
    assert_eq!(get(full(), "/health?exclude=NOSPACE").await.0, 200);
}

#[tokio::test]
async fn unknown_paths_and_other_methods_are_rejected() {
    for url in ["/", "/healthy", "/livez/unknown", "/version/x"] {
        assert_eq!(get(HEALTHY, url).await.0, 404, "{url}");
    }
    let api = HttpApi::new(Arc::new(HEALTHY), Registry::new()).unwrap();
    let response = api
        .handle(&Request::post("/health").body(()).unwrap())
        .await;
    assert_eq!(response.status(), 405);
}

#[tokio::test]
async fn metrics_expose_the_registry() {
    let (status, body) = get(HEALTHY, "/metrics").await;
    assert_eq!(status, 200);
    assert!(body.contains("etcd_server_health_success 0"), "{body}");
}

#[tokio::test]
async fn debug_vars_has_the_command_line() {
    let (status, body) = get(HEALTHY, "/debug/vars").await;
    let variables: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!(status, 200);
    assert_eq!(variables["cmdline"][0], std::env::args().next().unwrap());
}
