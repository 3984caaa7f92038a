package stores

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// Placeholder stands for an object's hash in the URL of a store.
	Placeholder = "{hash}"
	// NoCheck is the Spec.Check of a store that always counts as healthy.
	NoCheck = "none"

	// maxPlaceholders keeps a peer's URL from growing much when it is expanded.
	maxPlaceholders = 2
	// reservedPrefix begins the applications of the node itself.
	reservedPrefix = "/tapestry/"
)

// A Spec describes a store.
type Spec struct {
	URL string `json:"url"`
	// Check is the URL of the health check, or NoCheck. If it is empty, the check asks URL for an
	// object that does not exist, and for one that the store has announced.
	Check string `json:"check,omitempty"`
	App   string `json:"app"` // publisher.ProvidersApp if empty
}

func (s Spec) withDefaults() Spec {
	s.App = cmp.Or(s.App, publisher.ProvidersApp)
	return s
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Validate returns an overlay.ErrOption if s or the store's name is invalid.
func (s Spec) Validate(name string) error {
	if err := s.withDefaults().validate(name); err != nil {
		return overlay.OptionError(err)
	}
	return nil
}

func (s Spec) validate(name string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("name %s: want 1 to 64 letters, digits, '.', '_' and '-', beginning with a letter or a digit", input.Excerpt(name))
	}
	if err := checkURL(s.URL); err != nil {
		return fmt.Errorf("url: %w", err)
	}
	if s.Check != "" && s.Check != NoCheck {
		if err := checkURL(s.Check); err != nil {
			return fmt.Errorf("check: %w; or %q", err, NoCheck)
		}
	}
	if !(pointers.Key{App: s.App}).Valid() || strings.HasPrefix(s.App, reservedPrefix) {
		return fmt.Errorf("app: want up to %d bytes of UTF-8 that do not begin with /tapestry/", wire.MaxApp)
	}
	return nil
}

// urlText matches the characters of RFC 3986, without a fragment.
var urlText = regexp.MustCompile(`^[A-Za-z0-9._~:/?\[\]@!$&'()*+,;=%-]*$`)

// checkURL returns an error unless text is safe to pass on to clients. It never quotes text, which
// may hold a password.
func checkURL(text string) error {
	if len(text) > wire.MaxStoreURL {
		return fmt.Errorf("%d bytes, at most %d allowed", len(text), wire.MaxStoreURL)
	}
	if strings.Count(text, Placeholder) > maxPlaceholders {
		return fmt.Errorf("it may have %s at most %d times", Placeholder, maxPlaceholders)
	}
	if !urlText.MatchString(strings.ReplaceAll(text, Placeholder, "")) {
		return errors.New("percent-encode spaces, '#', quotes and other special characters; the only placeholder is " + Placeholder)
	}
	u, err := url.Parse(text)
	switch {
	case err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "":
		return errors.New("want http://HOST[:PORT][/PATH] or the same with https, and a placeholder only after the host")
	case u.User != nil:
		return errors.New("it must not contain a user or a password, because others can read it")
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil && ip.IsUnspecified() {
		return fmt.Errorf("%v is no address that other hosts can connect to", ip)
	}
	return nil
}

// CheckOrigin returns an error unless clients of app may be redirected to the base URL origin.
func CheckOrigin(app, origin string) error {
	if app == "" {
		return errors.New("app: it is empty")
	}
	return Spec{URL: origin, App: app}.validate("origin")
}

// isLoopback reports whether a valid URL names the host on which it is used.
func isLoopback(storeURL string) bool {
	u, err := url.Parse(storeURL)
	if err != nil {
		return false
	}
	host := "." + strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	return strings.HasSuffix(host, ".localhost") || net.ParseIP(u.Hostname()).IsLoopback()
}

// Expand replaces the placeholder in a store's URL with an object's name: a Path, or a hash as a
// user has written it. A SHA-256 in any form becomes 64 hex digits. A Path needs no placeholder.
func Expand(storeURL, object string) string {
	if IsPath(object) {
		return strings.ReplaceAll(withPlaceholder(storeURL), Placeholder, Path(object).escaped())
	}
	object = input.Identifier(object)
	if sum, ok := input.SHA256(object); ok {
		object = hex.EncodeToString(sum[:])
	}
	return strings.ReplaceAll(storeURL, Placeholder, url.QueryEscape(object))
}

// Locator is like Expand, but also appends a hash to the path of a URL without a placeholder.
func Locator(storeURL, object string) string { return Expand(withPlaceholder(storeURL), object) }

// AtOrigin returns the URL below an origin for the path and query of a client, which are escaped.
func AtOrigin(origin, path, query string) string {
	u := strings.ReplaceAll(withPlaceholder(origin), Placeholder, path)
	switch {
	case query == "":
		return u
	case strings.Contains(origin, "?"):
		return u + "&" + query
	}
	return u + "?" + query
}

func withPlaceholder(storeURL string) string {
	if strings.Contains(storeURL, Placeholder) {
		return storeURL
	}
	path, query, hasQuery := strings.Cut(storeURL, "?")
	storeURL = strings.TrimSuffix(path, "/") + "/" + Placeholder
	if hasQuery {
		storeURL += "?" + query
	}
	return storeURL
}
