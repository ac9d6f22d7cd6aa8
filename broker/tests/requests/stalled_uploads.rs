//! HTTP clients that stall in the middle of a request body do not delay other clients.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
};

use milena_test_support::wire::{Process, TEST_TIMEOUT, create, free_ports, wait_for};

static HALF: [u8; 100_000] = [b' '; 100_000];

fn status(stream: &mut BufReader<TcpStream>) -> String {
    let line = stream.lines().map(Result::unwrap).find(|line| !line.is_empty()).unwrap();
    line.split(' ').nth(1).unwrap().to_owned()
}

#[test]
fn stalled_uploads_do_not_keep_others_from_starting() {
    let registry = free_ports(1);
    let broker = Process::start(&["--schemas-listen", &format!("127.0.0.1:{registry}")]);
    create(&mut broker.connect(), "ready", 1);
    for (port, path) in [(registry, "/subjects/s/versions"), (broker.port - 1, "/api/topics")] {
        let start = |_| {
            let mut stream = wait_for("the port is open", || TcpStream::connect(("127.0.0.1", port)));
            stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
            let headers = "Host: localhost\r\nExpect: 100-continue\r\nContent-Length: 200000";
            write!(stream, "POST {path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
            let mut stream = BufReader::new(stream);
            assert_eq!(status(&mut stream), "100");
            stream.get_mut().write_all(&HALF).unwrap();
            stream
        };
        let streams: Vec<_> = (0..8).map(start).collect();
        for mut stream in streams.into_iter().rev() {
            stream.get_mut().write_all(&HALF).unwrap();
            assert_ne!(status(&mut stream), "408", "a later upload waited for this one to time out");
        }
    }
}
