//! Tests that apply to both the Linux implementation and the portable fallback.

use std::{
    env,
    fs::{self, File},
    io::{IoSlice, Read as _},
    net::{TcpListener, TcpStream},
    os::unix::process::ExitStatusExt as _,
    process::Command,
    thread,
};

use super::*;

/// Returns both ends of a loopback connection.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (client, listener.accept().unwrap().0)
}

#[test]
fn memory_and_files_are_sent_in_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records");
    fs::write(&path, "0123456789").unwrap();
    let file = File::open(&path).unwrap();
    let (mut client, server) = connection();
    assert!(!hold_partial_packets(&server, true) || hold_partial_packets(&server, false));
    assert_eq!(send_slices(&server, &[IoSlice::new(b"he"), IoSlice::new(b"ad")], true).unwrap(), 4);
    assert_eq!(send_file(&server, &file, 3, 4).unwrap(), 4);
    assert_eq!(send_file(&server, &file, 10, 4).unwrap(), 0, "the position is at the end of the file");
    drop(server);
    let mut got = String::new();
    client.read_to_string(&mut got).unwrap();
    assert_eq!(got, "head3456");
}

#[test]
fn a_directory_is_listed_and_synced() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("log-0")).unwrap();
    fs::write(folder.path().join("log-0/segment"), "123").unwrap();
    fs::write(folder.path().join("meta"), "12").unwrap();
    let mut found = Vec::new();
    list_dir(folder.path(), |entry| {
        if !entry.name().starts_with('.') {
            found.push((
                entry.name().to_owned(),
                entry.is_dir()?,
                if entry.is_dir()? { 0 } else { entry.size()? },
            ));
        }
        Ok(())
    })
    .unwrap();
    found.sort();
    assert_eq!(found, [("log-0".to_owned(), true, 0), ("meta".to_owned(), false, 2)]);
    sync_file_system(&File::open(folder.path()).unwrap(), folder.path()).unwrap();
}

#[test]
fn boot_id_is_available_and_stable() {
    assert!(!boot_id().is_empty());
    assert_eq!(boot_id(), boot_id());
}

#[test]
fn panic_in_another_thread_aborts_the_process() {
    const IS_CHILD: &str = "MILENA_TEST_PANICS";
    if env::var_os(IS_CHILD).is_some() {
        abort_on_panic();
        thread::spawn(|| panic!("planted")).join().unwrap_err();
        return;
    }
    // The directory receives the core dump, if there is one.
    let folder = tempfile::tempdir().unwrap();
    let child = Command::new(env::current_exe().unwrap())
        .args(["panic_in_another_thread", "--nocapture"])
        .env(IS_CHILD, "1")
        .current_dir(&folder)
        .output()
        .unwrap();
    assert_eq!(child.status.signal(), Some(libc::SIGABRT));
    assert!(String::from_utf8_lossy(&child.stderr).contains("planted"));
}
