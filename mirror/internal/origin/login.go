package origin

import (
	"encoding/base64"
	"strings"
)

// IsPassword reports whether c uses the scheme Basic.
func (c Credential) IsPassword() bool {
	return strings.HasPrefix(strings.ToLower(c.Authorization), "basic ")
}

// CutHost splits a credential of the form HOST+USER:PASSWORD or HOST+TOKEN into the host and the
// rest. A user name cannot have a colon, so HOST has two underscores in its place. The host is
// empty for any other form.
func (c Credential) CutHost() (host string, rest Credential) {
	if c.RefreshToken != "" {
		host, rest.RefreshToken = cutHost(c.RefreshToken)
		return host, rest
	}
	start := strings.Index(c.Authorization, " ") + 1 // cargo sends no scheme.
	scheme, value := c.Authorization[:start], c.Authorization[start:]
	if !c.IsPassword() {
		host, value = cutHost(value)
		return host, Credential{Authorization: scheme + value}
	}
	login, err := base64.StdEncoding.DecodeString(value)
	if err != nil {
		return "", c
	}
	host, value = cutHost(string(login))
	return host, Credential{Authorization: "Basic " + base64.StdEncoding.EncodeToString([]byte(value))}
}

func cutHost(text string) (host, rest string) {
	name, rest, found := strings.Cut(text, "+")
	host, err := ParseHost(strings.ReplaceAll(name, "__", ":"))
	if !found || err != nil || strings.Contains(name, ":") {
		return "", text
	}
	return host, rest
}
