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
	a := account{uid: o.user, home: u.HomeDir}
	local, first := localAccounts()
	if i := slices.IndexFunc(local, func(a account) bool { return a.uid == o.user }); i >= 0 {
		a.shell = local[i].shell
	}
	isCaller := o.isUser() || uid == os.Getenv("SUDO_UID")
	if isCaller || a.isLogin(first) {
		return a.home
	}
	return ""
}

// localHomes returns the homes of the login accounts in /etc/passwd. Their users need not own them,
// as with the ChrootDirectory of sshd.
func localHomes() (homes []string) {
	local, first := localAccounts()
	for _, a := range local {
		if a.isLogin(first) {
			homes = append(homes, a.home)
		}
	}
	return homes
}

// localAccounts returns the accounts in /etc/passwd, and the first user ID of a login account.
func localAccounts() (all []account, first int) {
	passwd, _ := os.ReadFile("/etc/passwd")
	defs, _ := os.ReadFile("/etc/login.defs")
	return parseAccounts(string(passwd)), firstLoginUID(string(defs))
}

// isLogin reports whether a is root or a person. The home of any other account holds a service.
func (a account) isLogin(firstLoginUID int) bool {
	hasShell := !slices.Contains([]string{"nologin", "false"}, filepath.Base(a.shell))
	hasLoginUID := a.uid >= firstLoginUID || a.uid < 0 // An int may have 32 bits.
	switch {
	case a.uid == 0 || slices.Contains([]string{"/home", "/Users"}, filepath.Dir(filepath.Clean(a.home))):
		return true
	case hasShell == hasLoginUID:
		return hasShell
	}
	// useradd --system assigns a shell too, and people who only use SFTP have none.
	_, err := os.Lstat(filepath.Join(a.home, ".ssh"))
	return err == nil
}

// parseAccounts returns the accounts in the text of /etc/passwd.
func parseAccounts(passwd string) (all []account) {
	for line := range strings.Lines(passwd) {
		fields := strings.Split(strings.TrimSpace(line), ":")
		if len(fields) != 7 {
			continue
		}
		if uid, err := strconv.ParseUint(fields[2], 10, 32); err == nil {
			all = append(all, account{uid: int(uid), home: fields[5], shell: fields[6]})
		}
	}
	return all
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
