//go:build unix

package folder

import (
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// An account is a user of the system.
type account struct {
	uid   int
	home  string
	shell string // "" if it is unknown, as for the users of a directory service
}

// protectedHome returns the home directory of o, or "" if o has none or is a system account.
func (o owner) protectedHome() string {
	uid := strconv.Itoa(o.user)
	u, err := user.LookupId(uid)
	if err != nil {
		return ""
	}
	passwd, _ := os.ReadFile("/etc/passwd")
	defs, _ := os.ReadFile("/etc/login.defs")
	a := account{uid: o.user, home: u.HomeDir, shell: shellOf(string(passwd), uid)}
	isCaller := o.isUser() || uid == os.Getenv("SUDO_UID")
	if isCaller || a.isLogin(firstLoginUID(string(defs))) {
		return a.home
	}
	return ""
}

// isLogin reports whether a is root or a person. The home of any other account holds a service.
func (a account) isLogin(firstLoginUID int) bool {
	switch {
	case a.uid == 0 || slices.Contains([]string{"/home", "/Users"}, filepath.Dir(filepath.Clean(a.home))):
		return true
	case slices.Contains([]string{"nologin", "false"}, filepath.Base(a.shell)):
		return false
	case a.uid >= firstLoginUID || a.uid < 0: // An int may have 32 bits.
		return true
	}
	// useradd --system assigns a shell too, so that alone proves nothing.
	_, err := os.Lstat(filepath.Join(a.home, ".ssh"))
	return err == nil
}

// shellOf returns the shell of a user in the text of /etc/passwd, or "".
func shellOf(passwd, uid string) string {
	for line := range strings.Lines(passwd) {
		if fields := strings.Split(strings.TrimSpace(line), ":"); len(fields) == 7 && fields[2] == uid {
			return fields[6]
		}
	}
	return ""
}

// firstLoginUID returns UID_MIN from the text of /etc/login.defs, or the system's default.
func firstLoginUID(defs string) int {
	for line := range strings.Lines(defs) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != "UID_MIN" {
			continue
		}
		if uid, err := strconv.Atoi(fields[1]); err == nil {
			return uid
		}
	}
	if runtime.GOOS == "darwin" {
		return 501
	}
	return 1000
}
