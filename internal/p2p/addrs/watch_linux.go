package addrs

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Watch calls changed whenever an interface may have gained or lost an address, until ctx is done.
// It returns an error if the system does not report such changes.
func Watch(ctx context.Context, changed func()) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	events := os.NewFile(uintptr(fd), "netlink")
	defer events.Close()
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Groups: unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR}); err != nil {
		return os.NewSyscallError("bind", err)
	}
	defer context.AfterFunc(ctx, func() { events.Close() })()
	for {
		_, err := events.Read(make([]byte, 1)) // The kernel discards the rest of the message.
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, unix.ENOBUFS) { // ENOBUFS reports dropped events.
			return err
		}
		changed()
	}
}
