package socket

import (
	"errors"
	"runtime"
	"slices"
	"syscall"
)

// winsock lists the numbers that Windows reports in place of those in package syscall, which are
// invented there.
var winsock = map[syscall.Errno][]syscall.Errno{
	syscall.EAFNOSUPPORT:  {10047},
	syscall.EADDRINUSE:    {10048},
	syscall.EADDRNOTAVAIL: {10049},
	syscall.ECONNRESET:    {10053, 10054, 64}, // WSAECONNABORTED, WSAECONNRESET, ERROR_NETNAME_DELETED
	syscall.ECONNREFUSED:  {10061, 1225},      // WSAECONNREFUSED, ERROR_CONNECTION_REFUSED
}

// IsError is like [errors.Is] for the error of a socket, but also works on Windows.
func IsError(err error, errno syscall.Errno) bool {
	is := func(n syscall.Errno) bool { return errors.Is(err, n) }
	return is(errno) || (runtime.GOOS == "windows" && slices.ContainsFunc(winsock[errno], is))
}
