use netlink_bindings::rt_link::{Ifinfomsg, Request};

use super::*;

fn link_name(socket: &mut NetlinkSocket, index: i32) -> io::Result<String> {
    let mut header = Ifinfomsg::new();
    header.ifi_index = index;
    let request = Request::new().op_getlink_do(&header);
    let mut reply = socket.request(&request)?;
    let (_, link) = reply.recv_one()?;
    Ok(link.get_ifname().unwrap().to_string_lossy().into_owned())
}

#[test]
fn each_request_gets_its_own_reply_or_error() {
    let mut socket = NetlinkSocket::new();
    for _ in 0..2 {
        assert_eq!(link_name(&mut socket, 1).unwrap(), "lo");
        let error = link_name(&mut socket, i32::MAX).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ENODEV));
    }
}

#[test]
fn message_with_a_wrong_length_is_an_error() {
    for len in [0, 15, 17, u32::MAX] {
        let header = Nlmsghdr {
            len,
            ..Nlmsghdr::new()
        };
        let mut connection = Connection::open(0).unwrap();
        connection.buffer = header.as_slice().to_vec();
        connection.unread = 0..Nlmsghdr::len();
        assert!(connection.receive(MsgFlags::MSG_DONTWAIT).is_err());
        assert!(connection.unread.is_empty());
    }
}
