package statfs

import "golang.org/x/sys/windows"

func space(dir string) (free, size int64, ok bool) {
	name, err := windows.UTF16PtrFromString(dir + `\`) // The name of a network share must end so.
	if err != nil {
		return 0, 0, false
	}
	var available, total uint64
	err = windows.GetDiskFreeSpaceEx(name, &available, &total, nil)
	return int64(min(available, Max)), int64(min(total, Max)), err == nil && total > 0
}
