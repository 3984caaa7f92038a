package preheat

import (
	"cmp"
	_ "crypto/sha256" // go-digest accepts only the algorithms that are linked in
	"fmt"
	"regexp"
	"strings"

	"github.com/distribution/reference"
)

// modelScheme starts the name of a repository of the hub.
const modelScheme = "hf://"

// maxName is the maximum length of a name, in bytes.
const maxName = 512

// A Name identifies an image, a model or a file.
type Name struct {
	// Registry is the host of an image, or empty for a model.
	Registry string
	// Repository is the path at the registry or hub, such as library/alpine or datasets/org/name.
	Repository string
	// Reference is a tag, a digest or a revision. It is empty if the name has none.
	Reference string
	// URL is that of a file. Registry is then its host, and the other fields are empty.
	URL string
}

var modelName = regexp.MustCompile(`^((?:(?:datasets|spaces)/\w[\w.-]*/|\w[\w.-]*/)?\w[\w.-]*)(?:@(\w[\w./+-]*))?$`)

// ParseName parses an image reference as container runtimes do, hf://ORG/NAME[@REVISION], or a URL.
func ParseName(text string) (Name, error) {
	if isURL(text) {
		return parseURL(text)
	}
	if len(text) > maxName {
		return Name{}, fmt.Errorf("the name is longer than %d bytes", maxName)
	}
	if rest, ok := strings.CutPrefix(text, modelScheme); ok {
		parts := modelName.FindStringSubmatch(rest)
		if parts == nil || strings.Contains(rest, "..") {
			return Name{}, fmt.Errorf("%q: want hf://ORG/NAME or hf://datasets/ORG/NAME, optionally with @REVISION", text)
		}
		return Name{Repository: parts[1], Reference: parts[2]}, nil
	}
	named, err := reference.ParseNormalizedNamed(text)
	if err != nil {
		return Name{}, fmt.Errorf("%q: want an image such as ghcr.io/org/app:1.0, a model such as hf://org/name, or a URL: %w", text, err)
	}
	n := Name{Registry: strings.ToLower(reference.Domain(named)), Repository: reference.Path(named)}
	if n.Registry == "registry-1.docker.io" {
		n.Registry = "docker.io"
	}
	if digested, ok := named.(reference.Digested); ok {
		n.Reference = digested.Digest().String()
	} else if tagged, ok := named.(reference.Tagged); ok {
		n.Reference = tagged.Tag()
	}
	return n, nil
}

// IsModel reports whether n is a repository of the hub.
func (n Name) IsModel() bool { return n.Registry == "" }

// WithDefaultReference returns n with the tag latest or the revision main, if it has no reference.
func (n Name) WithDefaultReference() Name {
	if n.IsModel() {
		n.Reference = cmp.Or(n.Reference, "main")
	} else if n.URL == "" {
		n.Reference = cmp.Or(n.Reference, "latest")
	}
	return n
}

// Contains reports whether text names n or, if n has no reference, any version of n's repository.
// A URL that ends with a slash contains all below it.
func (n Name) Contains(text string) bool {
	if n.URL != "" {
		text = usualPort.ReplaceAllString(text, "$1$2/") // Releases up to 0.11.0 have kept it.
		withoutQuery, _, _ := strings.Cut(n.URL, "?")
		return text == n.URL || text == withoutQuery || (strings.HasSuffix(n.URL, "/") && strings.HasPrefix(text, n.URL))
	}
	if !strings.Contains(text, n.Repository) { // much faster than parsing
		return false
	}
	other, err := ParseName(text)
	if n.Reference == "" {
		other.Reference = ""
	}
	return err == nil && n == other
}

// String returns the canonical form of n.
func (n Name) String() string {
	if n.URL != "" {
		return n.URL
	}
	text := n.Registry + "/" + n.Repository
	if n.IsModel() {
		text = modelScheme + n.Repository
	}
	switch {
	case n.Reference == "":
		return text
	case n.IsModel() || strings.Contains(n.Reference, ":"):
		return text + "@" + n.Reference
	}
	return text + ":" + n.Reference
}
