//! A file of the log archive, and the response of an OTLP receiver.

use pannier_logs::{Archive, Matcher, Query, Search};

pub fn run(content: &[u8]) {
    let root = std::env::temp_dir().join(format!("pannier-fuzz-logs-{}", std::process::id()));
    std::fs::create_dir_all(root.join("job")).and_then(|()| std::fs::write(root.join("job/0"), content)).expect("a file");
    let archive = Archive::open(root.clone());
    let query = Query { pattern: "e".into(), context: 2, limit: 10, wants_runs: true, ..Query::default() };
    let mut search = Search::new(&query, Matcher::new(&query).expect("a pattern"));
    archive.offer(&mut search);
    let (page, _) = search.finish();
    assert!(page.lines.len() <= query.limit);
    pannier_logs::otlp::rejected(content);
    std::fs::remove_file(root.join("job/0"))
        .and_then(|()| std::fs::remove_dir(root.join("job")))
        .and_then(|()| std::fs::remove_dir(root))
        .expect("removed");
}
