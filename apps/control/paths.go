package control

import (
	"bytes"
	"encoding/json"
	"fmt"
	neturl "net/url"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// FileURL returns a URL such as file:///tmp/caf%E9 for a path that is not valid UTF-8, which JSON
// cannot represent. It returns "" for a valid path.
func FileURL(path string) string {
	if utf8.ValidString(path) {
		return ""
	}
	whole, err := filepath.Abs(path)
	if err != nil { // the working directory was deleted
		return ""
	}
	whole = filepath.ToSlash(whole)
	if !strings.HasPrefix(whole, "/") { // It begins with a drive.
		whole = "/" + whole
	}
	return (&neturl.URL{Scheme: "file", Path: whole}).String()
}

// ParsePath converts a path or a file:// URL to an absolute path.
func ParsePath(arg string) (string, error) {
	if !strings.HasPrefix(arg, "file://") {
		return localpath.Canonical(arg)
	}
	u, err := neturl.Parse(arg)
	if err != nil {
		return "", err
	}
	isLocal := u.Host == "" || u.Host == "localhost"
	hasOnlyPath := u.Path != "" && u.RawQuery == "" && u.Fragment == ""
	if !isLocal || !hasOnlyPath {
		return "", fmt.Errorf("%q: want file:///PATH, with %%3F for ? and %%23 for #", arg)
	}
	if withDrive := u.Path[1:]; filepath.IsAbs(withDrive) {
		return filepath.Clean(withDrive), nil
	}
	return filepath.Clean(u.Path), nil
}

// escapeInvalidUTF8 replaces each byte of text that is not valid UTF-8 by an escape such as \xE9.
func escapeInvalidUTF8(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&b, `\x%02X`, text[0])
		} else {
			b.WriteString(text[:size])
		}
		text = text[size:]
	}
	return b.String()
}

// plainObject and plainFailure lack the custom JSON methods, so encoding them does not recurse.
type (
	plainObject  Object
	plainFailure Failure
)

// objectJSON is the JSON form of Object.
type objectJSON struct {
	plainObject
	URL string `json:"url,omitempty"` // FileURL of the path
}

func (o Object) encode() objectJSON { return objectJSON{plainObject(o), FileURL(o.Path)} }

func (sent objectJSON) decode() (o Object, err error) {
	o = Object(sent.plainObject)
	o.Path, err = decodePath(o.Path, sent.URL)
	return o, err
}

// MarshalJSON adds a url field if the path is not valid UTF-8.
func (o Object) MarshalJSON() ([]byte, error) { return json.Marshal(o.encode()) }

// UnmarshalJSON is the inverse of MarshalJSON.
func (o *Object) UnmarshalJSON(b []byte) (err error) {
	var sent objectJSON
	if err := json.Unmarshal(b, &sent); err != nil {
		return err
	}
	*o, err = sent.decode()
	return err
}

// publishReplyJSON has the same JSON form as PublishReply. It avoids the methods of Object, which
// double the time to encode and decode a long list.
type publishReplyJSON struct {
	Placed []objectJSON `json:"placed"`
	PublishReply
}

func encodePublishReply(a PublishReply) publishReplyJSON {
	sent := publishReplyJSON{make([]objectJSON, len(a.Placed)), a}
	for i, o := range a.Placed {
		sent.Placed[i] = o.encode()
	}
	return sent
}

func (sent publishReplyJSON) decode() (a PublishReply, err error) {
	a = sent.PublishReply
	a.Placed = make([]Object, len(sent.Placed))
	for i := 0; i < len(a.Placed) && err == nil; i++ {
		a.Placed[i], err = sent.Placed[i].decode()
	}
	return a, err
}

// failureJSON is the JSON form of Failure.
type failureJSON struct {
	plainFailure
	URL string `json:"url,omitempty"` // FileURL of the path
}

// MarshalJSON adds a url field if the path is not valid UTF-8.
func (f Failure) MarshalJSON() ([]byte, error) {
	f.Reason = escapeInvalidUTF8(f.Reason) // the reason may contain the path
	return json.Marshal(failureJSON{plainFailure(f), FileURL(f.Path)})
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (f *Failure) UnmarshalJSON(b []byte) (err error) {
	var sent failureJSON
	if err := json.Unmarshal(b, &sent); err != nil {
		return err
	}
	*f = Failure(sent.plainFailure)
	f.Path, err = decodePath(f.Path, sent.URL)
	return err
}

// decodePath returns the exact path of a decoded file: from url if present, and path otherwise.
func decodePath(path, url string) (string, error) {
	if url == "" {
		return path, nil
	}
	return ParsePath(url)
}

// publishRequest is the JSON form of PublishRequest. JSON strings must be valid UTF-8, but file
// names can contain arbitrary bytes.
type publishRequest struct {
	Paths   []string         `json:"paths"`
	Bytes   map[int][]byte   `json:"bytes,omitempty"` // raw paths that are not valid UTF-8, by index in Paths
	Exclude map[int][]string `json:"exclude,omitempty"`
	Include map[int][]string `json:"include,omitempty"`
}

// MarshalJSON encodes the paths losslessly.
func (q PublishRequest) MarshalJSON() ([]byte, error) {
	sent := publishRequest{Paths: q.Paths, Bytes: map[int][]byte{}, Exclude: q.Exclude, Include: q.Include}
	for i, path := range q.Paths {
		if !utf8.ValidString(path) {
			sent.Bytes[i] = []byte(path)
		}
	}
	return json.Marshal(sent)
}

// UnmarshalJSON is the inverse of MarshalJSON. Like decodeRequest, it rejects unknown fields.
func (q *PublishRequest) UnmarshalJSON(b []byte) error {
	var sent publishRequest
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&sent); err != nil {
		return err
	}
	*q = PublishRequest{Paths: sent.Paths, Exclude: sent.Exclude, Include: sent.Include}
	for i, path := range sent.Bytes { // unordered: the indexes are distinct
		if i >= 0 && i < len(q.Paths) {
			q.Paths[i] = string(path)
		}
	}
	return nil
}
