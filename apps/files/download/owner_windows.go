package download

import (
	"os"

	"golang.org/x/sys/windows"
)

// ownsOnlyLink reports whether f belongs to this user and has one hard link. The owner may be one
// of the user's groups, as it is for the files of an administrator.
func ownsOnlyLink(f *os.File) bool {
	handle := windows.Handle(f.Fd())
	var info windows.ByHandleFileInformation
	if windows.GetFileInformationByHandle(handle, &info) != nil || info.NumberOfLinks != 1 {
		return false
	}
	security, err := windows.GetSecurityInfo(handle, windows.SE_FILE_OBJECT, windows.OWNER_SECURITY_INFORMATION)
	if err != nil || security == nil {
		return false
	}
	owner, _, err := security.Owner()
	if err != nil || owner == nil {
		return false
	}
	const caller = windows.Token(0)
	member, err := caller.IsMember(owner)
	return err == nil && member
}
