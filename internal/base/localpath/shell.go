package localpath

import (
	"runtime"
	"strings"
	"unicode"
)

// ShellWord quotes a path or another argument for the user's shell, if necessary.
func ShellWord(text string) string {
	plain, quote := "/._-:@", `'\''`
	if runtime.GOOS == "windows" { // The quotes are those of PowerShell.
		plain, quote = `/._-:\`, "''"
	}
	isSpecial := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(plain, r)
	}
	if text != "" && !strings.ContainsFunc(text, isSpecial) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", quote) + "'"
}
