package input

import "strings"

// Identifier extracts an identifier from pasted text. It recognizes 0x…, /ipfs/CID, ipfs://CID,
// gateway URLs and output lines of "ipfs pin ls". Any other text is returned after Clean. The
// identifier is not validated.
func Identifier(text string) string {
	s := Clean(text)
	if first, rest, ok := strings.Cut(s, " "); ok && isPinSuffix(strings.TrimSpace(rest)) {
		s = first
	}
	if at, ok := cidFromURL(s); ok {
		s = at
	}
	for _, prefix := range []string{"/ipfs/", "ipfs/", "/ipld/", "0x", "0X"} {
		if rest, ok := strings.CutPrefix(s, prefix); ok {
			return strings.TrimSuffix(rest, "/")
		}
	}
	return s
}

// isPinSuffix reports whether rest is the text that "ipfs pin ls" prints after a CID: the pin type,
// optionally followed by the pin's name.
func isPinSuffix(rest string) bool {
	kind, _, _ := strings.Cut(rest, " ")
	return kind == "recursive" || kind == "direct" || kind == "indirect"
}

// cidFromURL returns the CID in an ipfs:// or gateway URL, followed by the rest of the path.
func cidFromURL(s string) (at string, ok bool) {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return "", false
	}
	if end := strings.IndexAny(rest, "?#"); end >= 0 {
		rest = rest[:end]
	}
	rest = strings.TrimSuffix(rest, "/")
	host, path, _ := strings.Cut(rest, "/")
	switch strings.ToLower(scheme) {
	case "ipfs":
		return rest, true
	case "http", "https":
		if cid, domain, ok := strings.Cut(host, "."); ok && strings.HasPrefix(domain, "ipfs.") {
			return strings.TrimSuffix(cid+"/"+path, "/"), true
		}
		return strings.CutPrefix(path, "ipfs/")
	}
	return "", false
}
