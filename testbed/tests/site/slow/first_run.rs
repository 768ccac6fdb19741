//! The fourth command on a new site runs a developer's tests.

use crate::lab::{Lab, manual};
use std::path::Path;

/// A project with a virtual environment, in a home that nobody else may enter.
const PROJECT: &str = r#"chmod 700 .; mkdir shop; cd shop
python3 -m venv --without-pip .venv
cp -r /pytest/lib/python*/site-packages/* .venv/lib/python*/site-packages/
printf '#!%s\nimport sys, pytest\nsys.exit(pytest.main())\n' "$PWD/.venv/bin/python" >.venv/bin/pytest
chmod +x .venv/bin/pytest
echo 'PRICE = 1' >shop.py
printf 'import shop, socket\ndef test_price(): assert (socket.gethostname(), shop.PRICE) == ("w1.example", 1)\n' >test_shop.py"#;

#[tokio::test]
async fn a_new_site_tests_a_project_that_its_workers_lack() {
    let Some(lab) = Lab::start().await else { return };
    let pytest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools/pytest");
    lab.hosts["desk"].copy(&pytest, "/pytest").unwrap();
    lab.ok(PROJECT);

    assert!(lab.ok(manual("Create the site")).contains("1 of 1 worker ran a task"));
    let run = format!("cd shop; . .venv/bin/activate; {}", manual("Run your tests"));
    assert!(lab.ok(&run).contains("1 passed"));

    lab.ok("echo 'PRICE = 22' >shop/shop.py");
    lab.refused(&run, &["1 failed"]);
}
