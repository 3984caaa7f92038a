package config

import (
	"cmp"
	"os"
	"regexp"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// Salvage is for clients of a running daemon, after Load has failed. It takes only state, socket
// and network from the file and the environment, and ignores the errors in both.
func Salvage(src Sources) (Config, error) {
	path, named := src.file(src.DefaultState())
	text, err := readRegular(path)
	selected := src.Flags["state"] != nil || src.Flags["socket"] != nil || src.variable("state") != "" || src.variable("socket") != ""
	if err != nil && named && !selected { // The defaults would select another daemon.
		return Config{}, err
	}
	environ := []string{"XDG_DATA_HOME=" + lookup(src.Environ, "XDG_DATA_HOME")}
	for _, key := range []string{"state", "socket", "network"} {
		value := findValue(text, key)
		if isPathKey(key) {
			value = besideFile(path, value)
		}
		environ = append(environ, variableName(key)+"="+cmp.Or(src.variable(key), value))
	}
	src.Environ = environ
	return src.load("", false)
}

// readRegular reads a text file, but not a pipe, which Load has consumed.
func readRegular(path string) (string, error) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return "", cmp.Or(err, os.ErrInvalid)
	}
	text, err := input.ReadFile(path)
	return string(text), err
}

// findValue returns the value of a key in YAML or JSON that may be malformed, or "".
func findValue(text, key string) string {
	candidates := []string{text}
	for _, form := range []string{ // at the top level, in braces, and wrongly indented or separated
		`^["']?KEY["']? *:\s*(.*)`,
		`^[^#\n]*[{,]\s*["']?KEY["']? *:\s*("[^"]*"|[^,}\n]*)`,
		`^[ \t]*"?KEY"?[ \t:=]+(.*)`,
	} {
		if m := regexp.MustCompile("(?im)" + strings.Replace(form, "KEY", key, 1)).FindStringSubmatch(text); m != nil {
			candidates = append(candidates, key+": "+m[1], key+": "+input.Clean(m[1]))
		}
	}
	for _, candidate := range candidates {
		entries, err := ReadYAML("", strings.NewReader(candidate))
		if err != nil {
			continue
		}
		for _, e := range entries {
			if e.Key == key && len(e.Values) == 1 {
				return e.Values[0]
			}
		}
		break
	}
	return ""
}
