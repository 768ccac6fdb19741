use super::*;
use crate::layout::Layout;
use crate::observability;

const PEOPLE: &str = "  - name: people\n";
const PEOPLE_WITH_PAGER: &str =
    "  - name: people\n    webhook_configs:\n      - url: http://pager.example/\n";

/// Updates the files as `holdfast up` does.
fn up(data: &Path, base_port: u16, observability: bool) -> Result<(), Error> {
    let layout = Layout { data: data.to_owned(), nodes: 3, base_port };
    let nodes = layout.node_places();
    let token_file = observability.then(|| observability::token_file(&layout));

    let mut files = vec![nodes[0].config_file(&nodes)];
    files.push(layout.recovery_config_file(Path::new("coordinator"), token_file.as_deref()));
    if observability {
        files.extend(observability::files(&layout, true, None)?);
    }
    files.iter().try_for_each(|file| file.update(data))
}

fn text(data: &Path, name: &str) -> String {
    std::fs::read_to_string(data.join(name)).unwrap()
}

fn edit(data: &Path, name: &str, from: &str, to: &str) {
    let before = text(data, name);
    assert!(before.contains(from), "{before}");
    std::fs::write(data.join(name), before.replacen(from, to, 1)).unwrap();
}

/// A stack on port 8080, whose user has added a receiver, a timer and a webhook.
fn edited_stack() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path();
    up(data, 8080, true).unwrap();

    edit(data, "observability/alertmanager.yml", PEOPLE, PEOPLE_WITH_PAGER);
    edit(data, "node-1.json", "{", r#"{"heartbeat_interval_ms": 77,"#);
    edit(data, "recovery_config.json", r#""restart_cooldown": 5"#, r#""restart_cooldown": 9"#);
    edit(
        data,
        "recovery_config.json",
        r#""alerts": {"#,
        r#""alerts": {"webhook_url": "http://chat.example/","#,
    );
    folder
}

#[track_caller]
fn assert_edits_on_port_9080(data: &Path) {
    let alertmanager = text(data, "observability/alertmanager.yml");
    assert!(alertmanager.contains(PEOPLE_WITH_PAGER), "{alertmanager}");
    assert!(alertmanager.contains(":9091/") && !alertmanager.contains(":8091/"), "{alertmanager}");

    let node: Value = serde_json::from_str(&text(data, "node-1.json")).unwrap();
    assert_eq!(node["heartbeat_interval_ms"], 77);
    assert_eq!(node["peers"][0]["port"], 9081);

    let daemon: Value = serde_json::from_str(&text(data, "recovery_config.json")).unwrap();
    assert_eq!(daemon["recovery_options"]["restart_cooldown"], 9);
    assert_eq!(daemon["alerts"]["webhook_url"], "http://chat.example/");
    assert_eq!(daemon["alerts"]["alertmanager_urls"][0], "http://127.0.0.1:9101");
}

#[test]
fn edits_outlast_starts_with_other_flags_and_ports() {
    let folder = edited_stack();
    let data = folder.path();

    up(data, 8080, false).unwrap();
    assert!(!text(data, "recovery_config.json").contains("alertmanager_urls"));
    up(data, 9080, true).unwrap();

    assert_edits_on_port_9080(data);
    assert_eq!(edited_files(data).len(), 3);
    assert!(!data.join(COPIES).exists());
}

#[test]
fn a_folder_of_an_earlier_release_keeps_its_edits_and_gets_the_new_rules() {
    let folder = edited_stack();
    let data = folder.path();
    forget_baselines(data).unwrap();
    std::fs::write(data.join("observability/rules/slo.yml"), "groups: []\n").unwrap();

    up(data, 9080, true).unwrap();

    assert_edits_on_port_9080(data);
    assert!(text(data, "observability/rules/slo.yml").contains("record:"));
    assert_eq!(text(data, "replaced/slo.yml.1"), "groups: []\n");
}

#[test]
fn an_edit_that_would_break_the_stack_is_dropped_and_saved() {
    let folder = edited_stack();
    let data = folder.path();
    edit(data, "observability/alertmanager.yml", ":8091/", ":7000/");
    up(data, 9080, true).unwrap();
    edit(data, "node-1.json", "9080", "7001");

    up(data, 9080, true).unwrap();

    assert_edits_on_port_9080(data);
    assert!(text(data, "node-1.json").contains("9080"));
    assert!(text(data, "replaced/alertmanager.yml.1").contains(":7000/"));
    assert!(text(data, "replaced/node-1.json.1").contains("7001"));
}

#[test]
fn a_config_that_is_not_json_is_refused_and_left_alone() {
    let folder = edited_stack();
    std::fs::write(folder.path().join("node-1.json"), "{").unwrap();

    let error = up(folder.path(), 8080, true).unwrap_err();

    assert!(error.to_string().contains("node-1.json is not a JSON object"), "{error}");
    assert_eq!(text(folder.path(), "node-1.json"), "{");
}
