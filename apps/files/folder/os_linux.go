package folder

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// testHookStatx lets tests simulate an older kernel.
var testHookStatx = unix.Statx

// mountID tells apart the mounts of one device.
func mountID(dir *os.File) uint64 {
	var st unix.Statx_t
	err := testHookStatx(int(dir.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_MNT_ID, &st)
	if err != nil || st.Mask&unix.STATX_MNT_ID == 0 { // The call is filtered, or Linux is older than 5.8.
		return procMountID(dir)
	}
	return st.Mnt_id
}

// procMountID reads the mount ID from /proc. It is 0 if that is not mounted.
func procMountID(dir *os.File) (id uint64) {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", dir.Fd()))
	_, value, _ := strings.Cut(string(info), "mnt_id:")
	fmt.Sscan(value, &id)
	return id
}

// exchangeNames swaps two names in dir atomically. Not all file systems can.
func exchangeNames(dir *os.File, a, b string) error {
	fd := int(dir.Fd())
	return unix.Renameat2(fd, a, fd, b, unix.RENAME_EXCHANGE)
}
