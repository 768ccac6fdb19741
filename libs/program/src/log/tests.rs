use super::*;
use crate::rotating_file::FileLimits;
use std::path::Path;

fn writer_to(path: &Path) -> Writer {
    let output = Output::JsonFile(RotatingFile::new(path, FileLimits::new(1 << 30, 1)));
    Writer { output, last_written: 0, retry_at: None }
}

#[test]
fn an_event_is_one_line() {
    let coloured = "\x1b[32mINFO\x1b[0m why=grüße\n".as_bytes();
    assert_eq!(escaped(coloured), coloured);
    assert_eq!(&*escaped(b"INFO why=a\r\nERROR b\0\n"), b"INFO why=a\\r\\nERROR b\\x00\n");
}

#[test]
fn an_output_that_falls_behind_gets_the_newest_lines_and_a_count_of_the_rest() {
    let (queue, file) = (Queue::default(), tempfile::NamedTempFile::new().unwrap());
    for number in 1..=10_000 {
        queue.push(format!("{number:1000}\n").into_bytes());
        assert!(queue.lock().bytes <= QUEUE_BYTES);
    }
    queue.flush(Duration::ZERO);
    let mut writer = writer_to(file.path());
    while queue.lock().bytes > 0 {
        queue.write_next(&mut writer);
    }
    let text = std::fs::read_to_string(file.path()).unwrap();
    let (gap, rest) = text.split_once('\n').unwrap();
    assert!(rest.len() <= FINAL_BACKLOG_BYTES && rest.ends_with(" 10000\n"), "{text}");
    let gap: serde_json::Value = serde_json::from_str(gap).unwrap();
    assert_eq!(gap["lost_lines"], 10_000 - rest.lines().count());
    assert_eq!(gap["lost_lines"], queue.lock().lost);
}

#[test]
fn a_file_that_cant_be_written_loses_lines_and_comes_back() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("n.log");
    // Not even root can write to a directory.
    std::fs::create_dir(&path).unwrap();
    let mut writer = writer_to(&path);
    assert!(!writer.write(1, b"first\n"));
    std::fs::remove_dir(&path).unwrap();
    writer.retry_at = Some(Instant::now());
    assert!(writer.write(2, b"second\n"));
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.ends_with("\"lost_lines\":1}\nsecond\n"), "{text}");
}

/// The test runs itself as a child process, which logs and then ends as the variable says.
#[test]
fn the_last_lines_arrive_however_the_process_ends() {
    const ENDING: &str = "LOG_TEST_ENDING";
    if let Ok(ending) = std::env::var(ENDING) {
        crate::begin();
        start(Output::TextStderr).unwrap();
        (1..=5_000).for_each(|number| writeln!(Line::default(), "line {number}").unwrap());
        match &*ending {
            "exit" => std::process::exit(3),
            "panic" => panic!("out of luck"),
            "error" => last_words("no such file"),
            _ => {}
        }
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    for (ending, reason) in
        [("return", ""), ("exit", ""), ("panic", "out of luck"), ("error", "no such file")]
    {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args(["the_last_lines_arrive", "--nocapture"]).env(ENDING, ending).current_dir(&folder);
        let said = String::from_utf8(child.output().unwrap().stderr).unwrap();
        let (_, after) = said.split_once("line 5000\n").expect(ending);
        assert!(after.contains(reason), "{ending}: {after}");
    }
}
