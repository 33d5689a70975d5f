//! Tests of reading and following container logs, including across rotations. The tests play the pod supervisor (shim),
//! which writes and rotates the files.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::oneshot;
use tokio_stream::StreamExt;

use super::*;

/// The timeout for every wait. It only stops a hanging test, so it is generous enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn line(second: u32, stream: &str, tag: &str, text: &str) -> String {
    format!("2026-01-31T12:00:{second:02}.000000000Z {stream} {tag} {text}\n")
}

fn append(path: &Path, text: &str) {
    let mut file = OpenOptions::new().create(true).append(true).open(path).expect("open");
    file.write_all(text.as_bytes()).expect("write");
}

async fn collect(path: &Path, options: LogOptions) -> String {
    let chunks: Vec<_> = read_log(path.to_owned(), options, std::future::pending()).collect().await;
    let bytes: Vec<u8> = chunks.into_iter().flat_map(|chunk| chunk.expect("readable").data).collect();
    String::from_utf8(bytes).expect("UTF-8")
}

fn numbers(from: u32, to: u32) -> String {
    (from..to).map(|n| line(n % 60, "stdout", "F", &format!("line {n}"))).collect()
}

#[tokio::test]
async fn partial_entries_are_joined_into_lines() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    let fragments = [
        ("stdout", "P", "one "),
        ("stderr", "P", "bad "),
        ("stdout", "F", "two"),
        ("stdout", "F", ""),
        ("stderr", "F", "news"),
        ("stdout", "F:x", "tagged"),
        ("stdout", "P", "unfinished"),
    ];
    append(&log, &fragments.iter().map(|(stream, tag, text)| line(0, stream, tag, text)).collect::<String>());
    append(&log, "not a log line\n");
    assert_eq!(collect(&log, LogOptions::default()).await, "one two\n\nbad news\ntagged\nnot a log line\nunfinished");

    let stamped = collect(&log, LogOptions { timestamps: true, ..LogOptions::default() }).await;
    assert!(
        stamped.starts_with("2026-01-31T12:00:00.000000000Z one two\n2026-01-31T12:00:00.000000000Z \n"),
        "{stamped}"
    );
}

#[tokio::test]
async fn the_last_lines_are_found_from_the_end() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");

    // A block holds about 60 of these lines, so some lines begin in one block and continue in the next.
    let filler = "x".repeat(1000);
    let mut text = String::new();
    for n in 0..300 {
        text += &line(n % 60, "stdout", "P", &filler);
        text += &line(n % 60, "stdout", "F", &n.to_string());
    }

    append(&log, &text);
    for tail in [0, 1, 2, 61, 62, 63, 64, 65, 66, 130, 299, 300, 301] {
        let got = collect(&log, LogOptions { tail_lines: Some(tail), ..LogOptions::default() }).await;
        let from = 300_u64.saturating_sub(tail);
        let want: String = (from..300).map(|n| format!("{filler}{n}\n")).collect();
        assert!(got == want, "the last {tail}: {} lines", got.lines().count());
    }

    append(&log, &line(0, "stdout", "P", "and"));
    let options = LogOptions { tail_lines: Some(2), ..LogOptions::default() };
    assert_eq!(collect(&log, options).await, format!("{filler}299\nand"));
}

#[tokio::test]
async fn since_and_limit_bytes_bound_the_output() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    append(&log, &numbers(0, 60));

    // 2026-01-31T12:00:57Z
    let since = Some(UNIX_EPOCH + Duration::from_secs(1_769_860_857));
    let options = LogOptions { since, ..LogOptions::default() };
    assert_eq!(collect(&log, options.clone()).await, "line 57\nline 58\nline 59\n");

    let options = LogOptions { limit_bytes: Some(10), ..options };
    assert_eq!(collect(&log, options).await, "line 57\nli");
    assert_eq!(collect(&log, LogOptions { limit_bytes: Some(0), ..LogOptions::default() }).await, "");
    assert_eq!(collect(&dir.path().join("absent"), LogOptions::default()).await, "");
}

#[tokio::test]
async fn big_logs_come_in_bounded_chunks() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    append(&log, &line(0, "stdout", "F", &"y".repeat(16 << 10)).repeat(40));
    let chunks: Vec<_> = read_log(log, LogOptions::default(), std::future::pending()).collect().await;
    let sizes: Vec<usize> = chunks.into_iter().map(|chunk| chunk.expect("readable").data.len()).collect();
    assert_eq!(sizes.iter().sum::<usize>(), 40 * ((16 << 10) + 1));
    assert!(sizes.iter().all(|size| *size <= CHUNK_BYTES), "{sizes:?}");
}

/// Reads chunks until the text ends with `end`.
async fn until(chunks: &mut ReceiverStream<Result<Chunk, LogError>>, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        let chunk = tokio::time::timeout(TIMEOUT, chunks.next()).await;
        let chunk = chunk.unwrap_or_else(|_| panic!("waiting for {end:?}, got {text:?}"));
        text += std::str::from_utf8(&chunk.expect("not over").expect("readable").data).expect("UTF-8");
    }
    text
}

#[tokio::test]
async fn following_goes_across_rotation_to_the_end() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    let (end, ended) = oneshot::channel::<()>();
    let over = async move { ended.await.expect("told") };
    let mut chunks = read_log(log.clone(), LogOptions { follow: true, ..LogOptions::default() }, over);
    tokio::time::sleep(Duration::from_millis(20)).await;
    append(&log, &numbers(0, 3));
    assert_eq!(until(&mut chunks, "line 2\n").await, "line 0\nline 1\nline 2\n");

    // A single line in two writes.
    let half = line(3, "stdout", "F", "line 3");
    append(&log, &half[..20]);
    append(&log, &half[20..]);
    assert_eq!(until(&mut chunks, "line 3\n").await, "line 3\n");

    // Two rotations at once. No line of the file between them may be lost.
    append(&log, &numbers(4, 6));
    fs::rename(&log, dir.path().join("0.log.1")).expect("rotate");
    append(&log, &numbers(6, 8));
    fs::rename(dir.path().join("0.log.1"), dir.path().join("0.log.2")).expect("rotate");
    fs::rename(&log, dir.path().join("0.log.1")).expect("rotate");
    append(&log, &numbers(8, 10));

    let want: String = (4..10).map(|n| format!("line {n}\n")).collect();
    assert_eq!(until(&mut chunks, "line 9\n").await, want);
    append(&log, &line(10, "stdout", "P", "the end"));
    end.send(()).expect("still read");
    let rest: Vec<_> = tokio::time::timeout(TIMEOUT, chunks.collect()).await.expect("ends");
    let rest: Vec<u8> =
        rest.into_iter().flat_map(|chunk: Result<Chunk, LogError>| chunk.expect("readable").data).collect();
    assert_eq!(rest, b"the end");
}

/// For example, an application shows its progress by redrawing the same line.
#[tokio::test]
async fn a_follower_sees_an_unterminated_line_grow() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    append(&log, &line(0, "stdout", "P", "1%"));
    let options = LogOptions { follow: true, timestamps: true, ..LogOptions::default() };
    let mut chunks = read_log(log.clone(), options, std::future::pending());
    assert_eq!(until(&mut chunks, "1%").await, "2026-01-31T12:00:00.000000000Z 1%");

    append(&log, &line(1, "stdout", "P", "\r2%"));
    assert_eq!(until(&mut chunks, "2%").await, "\r2%");
    append(&log, &(line(2, "stdout", "F", "\rdone") + &line(3, "stdout", "F", "next")));
    assert_eq!(until(&mut chunks, "next\n").await, "\rdone\n2026-01-31T12:00:03.000000000Z next\n");
}

#[test]
fn a_line_whose_end_comes_soon_stays_whole() {
    let mut lines = Lines::new(&LogOptions::default());
    let add = |lines: &mut Lines, stream: &str, tag: &str, text: &str| {
        lines.add(line(0, stream, tag, text).trim_end().as_bytes());
    };
    add(&mut lines, "stdout", "P", "one,");
    assert!(!lines.flush_old_fragments(), "it has just begun");

    add(&mut lines, "stderr", "F", "bad");
    add(&mut lines, "stdout", "F", "two");
    add(&mut lines, "stdout", "P", "three,");
    assert!(!lines.flush_old_fragments(), "that was another line");
    assert!(lines.flush_old_fragments());

    add(&mut lines, "stdout", "F", "four");
    assert_eq!(lines.finish(), b"bad\none,two\nthree,four\n");
}

#[tokio::test]
async fn dropping_the_stream_stops_following() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (held, gone) = oneshot::channel::<()>();
    let over = async move {
        let _held = held;
        std::future::pending::<()>().await;
    };
    let chunks = read_log(dir.path().join("0.log"), LogOptions { follow: true, ..LogOptions::default() }, over);
    drop(chunks);
    let ended = tokio::time::timeout(TIMEOUT, gone).await;
    assert!(ended.expect("the reading ends").is_err(), "its future was dropped");
}

#[tokio::test]
async fn rotated_files_are_read_too() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    let name = |number: u32| dir.path().join(format!("0.log.{number}"));
    for (path, from, to) in [(name(2), 0, 10), (name(1), 10, 20), (log.clone(), 20, 30)] {
        append(&path, &numbers(from, to));
    }

    let lines = |from: u32| (from..30).map(|n| format!("line {n}\n")).collect::<String>();
    assert_eq!(collect(&log, LogOptions::default()).await, lines(0));
    for tail in [0, 1, 9, 10, 11, 19, 20, 21, 29, 30, 31] {
        let options = LogOptions { tail_lines: Some(tail), ..LogOptions::default() };
        let tail = u32::try_from(tail).expect("small");
        assert_eq!(collect(&log, options).await, lines(30_u32.saturating_sub(tail)), "the last {tail}");
    }

    // `follow` also begins in an older file, and continues with new lines.
    let options = LogOptions { follow: true, tail_lines: Some(15), ..LogOptions::default() };
    let mut chunks = read_log(log.clone(), options, std::future::pending());
    assert_eq!(until(&mut chunks, "line 29\n").await, lines(15));

    append(&log, &numbers(30, 31));
    assert_eq!(until(&mut chunks, "line 30\n").await, "line 30\n");

    // Between the two renames of a rotation the newest file is missing.
    fs::remove_file(&log).expect("removed");
    let options = LogOptions { tail_lines: Some(2), ..LogOptions::default() };
    assert_eq!(collect(&log, options).await, "line 18\nline 19\n");

    // During a rotation, a reader can see the same file under two names. It must read the file only once.
    fs::hard_link(name(1), &log).expect("linked");
    assert_eq!(collect(&log, LogOptions::default()).await, (0..20).map(|n| format!("line {n}\n")).collect::<String>());
}

/// Rotates the log as the supervisor does, but more slowly: each file gets the next number. The next write creates a
/// new file.
fn rotate(log: &Path) {
    let name = |number: u32| if number == 0 { log.to_owned() } else { log.with_extension(format!("log.{number}")) };
    for number in (0..100).rev() {
        let _ = fs::rename(name(number), name(number + 1));
    }
}

/// A reader with `follow` and other readers read the log while it is rotated as often as possible. Each must get every
/// line once and in order.
#[tokio::test(flavor = "multi_thread")]
async fn no_line_is_lost_or_repeated_while_files_are_rotated() {
    use std::sync::atomic::{AtomicU32, Ordering};
    for round in 0..3 {
        let dir = tempfile::tempdir().expect("tempdir");
        let log = dir.path().join("0.log");
        append(&log, &numbers(0, 1));
        let written = std::sync::Arc::new(AtomicU32::new(1));
        let (end, ended) = oneshot::channel::<()>();
        let follow = LogOptions { follow: true, ..LogOptions::default() };
        let over = async move { ended.await.unwrap_or_default() };
        let follower = tokio::spawn(read_log(log.clone(), follow, over).collect::<Vec<_>>());
        let path = log.clone();
        let count = written.clone();
        let writer = std::thread::spawn(move || {
            for file in 0..95_u32 {
                let mut open = OpenOptions::new().create(true).append(true).open(&path).expect("open");
                for n in file * 10 + 1..file * 10 + 11 {
                    open.write_all(line(n % 60, "stdout", "F", &format!("line {n}")).as_bytes()).expect("write");
                    count.store(n + 1, Ordering::SeqCst);
                }
                rotate(&path);
                // This is much faster than any container. Without a delay, no reader could list all files between two
                // rotations.
                std::thread::sleep(Duration::from_millis(1));
            }
        });

        let is_whole = |chunks: Vec<Result<Chunk, LogError>>, least: u32, who: &str| {
            let bytes: Vec<u8> = chunks.into_iter().flat_map(|chunk| chunk.expect("readable").data).collect();
            let text = String::from_utf8(bytes).expect("UTF-8");
            for (n, found) in text.lines().enumerate() {
                assert_eq!(found, format!("line {n}"), "{who} in round {round}");
            }
            let lines = text.lines().count();
            assert!(lines >= least as usize, "{who} got {lines} lines, and {least} were there: round {round}");
        };
        while !writer.is_finished() {
            let least = written.load(Ordering::SeqCst);
            let chunks = read_log(log.clone(), LogOptions::default(), std::future::pending()).collect().await;
            is_whole(chunks, least, "a reader");
        }

        writer.join().expect("written");
        end.send(()).expect("followed");
        let followed = tokio::time::timeout(TIMEOUT, follower).await;
        is_whole(followed.expect("it ends").expect("followed"), 951, "the follower");
    }
}

#[tokio::test]
async fn a_follower_that_rotation_overtakes_is_told_what_it_missed() {
    use minipod_fs::line_count::{AFTER, BEFORE, set};
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");

    // Writes a file with these lines, and with the line numbers that the supervisor stores.
    let write = |from: u32, to: u32, tag: &str| {
        let path = dir.path().join("new");
        append(&path, &(numbers(from, to - 1) + &line(0, "stdout", tag, &format!("line {}", to - 1))));
        let file = fs::File::open(&path).expect("open");
        set(&file, BEFORE, from.into());
        set(&file, AFTER, to.into());
        fs::rename(&path, &log).expect("in its place");
    };
    write(0, 10, "P");

    let (end, ended) = oneshot::channel::<()>();
    let over = async move { ended.await.expect("told") };
    let mut chunks = read_log(log.clone(), LogOptions { follow: true, ..LogOptions::default() }, over);
    assert!(until(&mut chunks, "line 8\n").await.starts_with("line 0\n"));

    // Rotation has removed the file that is being read, and also the next one.
    write(25, 30, "F");
    end.send(()).expect("still read");
    let rest: Vec<Chunk> = chunks.map(|chunk| chunk.expect("readable")).collect().await;
    let mut transcript = String::new();

    for chunk in rest {
        transcript += std::str::from_utf8(&chunk.data).expect("UTF-8");
        if chunk.missed_lines > 0 {
            transcript += &format!("({} lines)\n", chunk.missed_lines);
        }
    }

    let next: String = (25..30).map(|n| format!("line {n}\n")).collect();
    assert_eq!(
        transcript,
        format!("line 9\n(15 lines)\n{next}"),
        "a line that lost its end is no part of the next one"
    );
}

#[tokio::test]
async fn a_truncated_partial_line_is_never_returned() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("0.log");
    let mut chunks =
        read_log(log.clone(), LogOptions { follow: true, ..LogOptions::default() }, std::future::pending());
    append(&log, &numbers(0, 2));
    assert_eq!(until(&mut chunks, "line 1\n").await, "line 0\nline 1\n");

    let whole = fs::metadata(&log).expect("there").len();
    append(&log, "2026-01-31T12:00:02.000000000Z stdout F half a li");

    // This gives the follower time to see the incomplete line. The result must be the same if it does not see it.
    tokio::time::sleep(Duration::from_millis(50)).await;
    OpenOptions::new().write(true).open(&log).expect("open").set_len(whole).expect("taken back");
    append(&log, &numbers(2, 4));
    assert_eq!(until(&mut chunks, "line 3\n").await, "line 2\nline 3\n");

    // An incomplete line can also remain, for example when the supervisor was killed. It must not be joined with the
    // first line of the next file.
    append(&log, "2026-01-31T12:00:02.000000000Z stdout F torn");
    rotate(&log);
    append(&log, &numbers(4, 5));
    assert_eq!(until(&mut chunks, "line 4\n").await, "torn\nline 4\n");
}
