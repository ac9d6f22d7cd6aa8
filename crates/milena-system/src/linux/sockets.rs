//! Connections.

use std::{
    fs::File,
    io::{self, IoSlice},
    os::fd::{AsFd, AsRawFd as _},
};

use rustix::{
    fs::sendfile,
    net::{
        SendAncillaryBuffer, SendFlags, sendmsg,
        sockopt::{set_tcp_congestion, set_tcp_cork},
    },
};
use socket2::SockRef;

/// Sends memory. With `more` to follow at once, it goes into the same packets.
///
/// # Errors
/// What the socket says, `WouldBlock` where it takes nothing now.
pub fn send_slices(socket: impl AsFd, slices: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
    let flags = if more { SendFlags::NOSIGNAL | SendFlags::MORE } else { SendFlags::NOSIGNAL };
    Ok(sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags)?)
}

/// Sends a part of a file from the page cache. 0 where the file ends before it.
///
/// # Errors
/// What the socket or the file says, `WouldBlock` where the socket takes nothing now.
pub fn send_file(socket: impl AsFd, file: &File, mut position: u64, len: usize) -> io::Result<usize> {
    Ok(sendfile(socket, file, Some(&mut position), len)?)
}

/// Holds back packets that are not full, or lets them go; answers whether the system does that.
pub fn hold_partial_packets(socket: impl AsFd, hold: bool) -> bool {
    set_tcp_cork(socket, hold).is_ok()
}

/// Chooses how the connection deals with congestion.
///
/// # Errors
/// The system does not have that way.
pub fn set_congestion_control(socket: impl AsFd, name: &str) -> io::Result<()> {
    Ok(set_tcp_congestion(socket, name)?)
}

/// Lets the system take no more than so many bytes that it cannot send yet.
///
/// # Errors
/// The system refuses.
pub fn set_unsent_limit(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Has the connection's reader woken once so many bytes have arrived, when the connection ends, or when the system is short
/// of memory. A system that refuses wakes it for each packet.
// No safe crate has this option.
#[allow(unsafe_code)]
pub fn wake_reader_at(socket: impl AsFd, bytes: usize) {
    let value = libc::c_int::try_from(bytes).unwrap_or(1).max(1);
    let length = libc::socklen_t::try_from(size_of_val(&value)).unwrap_or(0);
    // SAFETY: the descriptor is open as long as it is borrowed, and the option takes an int.
    unsafe {
        libc::setsockopt(
            socket.as_fd().as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const value).cast(),
            length,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_system_is_told_of_the_limits_of_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        set_unsent_limit(&stream, 5000).unwrap();
        assert_eq!(SockRef::from(&stream).tcp_notsent_lowat().unwrap(), 5000);
        set_congestion_control(&stream, "reno").unwrap();
        assert_eq!(rustix::net::sockopt::tcp_congestion(&stream).unwrap(), "reno");
    }
}
