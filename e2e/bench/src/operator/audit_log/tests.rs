use super::*;

fn line(user: &str, stage: &str, verb: &str, resource: &str) -> String {
    format!(
        "{{\"stage\":\"{stage}\",\"verb\":\"{verb}\",\"user\":{{\"username\":\"{user}\"}},\
         \"objectRef\":{{\"resource\":\"{resource}\"}}}}\n"
    )
}

#[test]
fn counts_each_request_of_the_user_once() {
    let file = std::env::temp_dir().join(format!("standby-audit-{}", std::process::id()));
    let text = [
        line("op", "ResponseComplete", "get", "secrets"),
        line("op", "ResponseStarted", "watch", "pods"),
        line("op", "ResponseComplete", "watch", "pods"),
        line("else", "ResponseComplete", "get", "secrets"),
    ];
    std::fs::write(&file, text.concat() + "{\"stage\":").expect("the log can be written");
    let mut audit = AuditLog::new(file.clone(), "op".to_owned());
    let first = audit.take().expect("readable");
    assert_eq!(first.len(), 2);
    assert_eq!((first["get secrets"], first["watch pods"]), (1, 1));
    assert_eq!(audit.take().expect("readable"), Requests::new());
    std::fs::remove_file(&file).expect("the log exists");
}
