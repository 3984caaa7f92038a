package config

import (
	"errors"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// ErrNoState means that no state directory is configured, and that there is no default.
var ErrNoState = errors.New("state: HOME is not set, so there is no default state directory: set --state or TAPESTRY_STATE")

// HomeDir returns the user's home directory: HOME or, without it, that of the user database. It
// returns "" if there is none.
func HomeDir() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home
	}
	if exists(filepath.Join(DataHome(nil, "."), "tapestry", "key")) {
		return "." // Earlier versions used the working directory, and the node must keep its key.
	}
	if u, err := user.Current(); err == nil && u.HomeDir != "/" && exists(u.HomeDir) {
		return u.HomeDir
	}
	return ""
}

// DataHome returns the base directory for user data: XDG_DATA_HOME from environ, or .local/share in
// home. It returns "" if both are empty.
func DataHome(environ []string, home string) string {
	if dir := lookup(environ, "XDG_DATA_HOME"); dir != "" || home == "" {
		return dir
	}
	return filepath.Join(home, ".local", "share")
}

// DefaultState returns the state directory that applies without a setting, or "" if there is none.
func (src Sources) DefaultState() string {
	dataHome := DataHome(src.Environ, src.Home)
	if dataHome == "" {
		return ""
	}
	return filepath.Join(dataHome, "tapestry")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}

func isPathKey(key string) bool { return table.Get(key).Is(setting.Path) }

// path expands a leading ~ to the user's home directory, like a shell.
func (src Sources) path(text string) string {
	if rest, ok := strings.CutPrefix(text, "~"); ok && src.Home != "" && (rest == "" || os.IsPathSeparator(rest[0])) {
		return src.Home + rest
	}
	return text
}

// besideFile resolves a relative path in the config file. The working directory comes first, as in
// earlier versions, and then the directory of the file.
func besideFile(file, path string) string {
	if beside := filepath.Join(filepath.Dir(file), path); path != "" && localpath.IsRelative(path) && !exists(path) && exists(beside) {
		return beside
	}
	return path
}
