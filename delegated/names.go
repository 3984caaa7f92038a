package delegated

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

// An object is a name from a request, and its GUID.
type object struct {
	name string // a stores.Path, or else as the client has written it
	guid tapestry.GUID
}

// A naming says how to read the names in one request.
type naming struct {
	hashes    func(string) (tapestry.GUID, error)
	onlyPaths bool // a path needs no prefix
}

// namingOf parses the query parameter paths=true.
func namingOf(query url.Values, hashes func(string) (tapestry.GUID, error)) (n naming, err error) {
	n.hashes = hashes
	if text := query.Get("paths"); text != "" {
		if n.onlyPaths, err = strconv.ParseBool(text); err != nil {
			return n, fmt.Errorf("%w: paths: %q: want true or false", errRequest, text)
		}
	}
	return n, nil
}

// namingIn returns the naming for a lookup in app.
func (o *objects) namingIn(query url.Values, app tapestry.AppID) (naming, error) {
	return namingOf(query, func(name string) (tapestry.GUID, error) { return o.cfg.Names(app, name) })
}

func (n naming) isPath(name string) bool { return n.onlyPaths || stores.IsPath(name) }

func (n naming) parse(name string) (object, error) {
	if n.isPath(name) {
		p, err := stores.ParsePath(name)
		return object{string(p), p.GUID()}, err
	}
	g, err := n.hashes(name)
	if err != nil {
		err = fmt.Errorf("%w (a path must be relative, and begin with ./ unless the request has ?paths=true)", err)
	}
	return object{name, g}, err
}

// parseAll parses the field objects of a request.
func (n naming) parseAll(names []string) ([]object, error) {
	all := make([]object, len(names))
	for i, name := range names {
		var err error
		if all[i], err = n.parse(name); err != nil {
			return nil, fmt.Errorf("%w: objects[%d]: %w", errRequest, i, err)
		}
	}
	return all, nil
}

var (
	errSeveralObjects = errors.New("it has several objects")
	errNoLineEnds     = errors.New("the list has no line ends; curl -d removes them, so send it with -T FILE or --data-binary @FILE")
)

// skippedLines describes the lines of a list that have been skipped.
type skippedLines struct {
	Skipped      int    `json:"skipped,omitempty"`
	FirstSkipped string `json:"first_skipped,omitempty"`
}

// lines iterates over the objects of a list that has one per line. It refuses a whole list in one
// line, because a replacement would withdraw all other objects. It skips and counts the paths that
// cannot be announced, unless there are no others.
func (n naming) lines(body io.Reader, sampler *stores.Sampler, skipped *skippedLines) iter.Seq2[tapestry.GUID, error] {
	return func(yield func(tapestry.GUID, error) bool) {
		empty := true
		lines := bufio.NewReaderSize(input.NewReader(body), input.MaxLine)
		for number, readErr := 1, error(nil); readErr == nil; number++ {
			var line []byte
			line, readErr = lines.ReadSlice('\n')
			o, err := n.parseLine(strings.TrimSuffix(string(line), "\n"))
			switch isOnly := number == 1 && readErr != nil; {
			case readErr != nil && readErr != io.EOF && readErr != bufio.ErrBufferFull:
				err = readErr
			case bytes.IndexByte(line, 0) >= 0:
				err = errors.New("it has a zero byte; want UTF-8 with one object per line, as find prints without -print0")
			case isOnly && (readErr == bufio.ErrBufferFull || n.mayBeJoined(string(line))):
				err = errNoLineEnds
			case readErr == bufio.ErrBufferFull:
				err = fmt.Errorf("it is longer than %d bytes", input.MaxLine)
			case number == 1 && !n.isPath(o.name) && joinedHash.Match(line) && isAtEnd(lines):
				err = fmt.Errorf("%w; want one object per line", errSeveralObjects)
			case isOnly && err != nil:
				err = fmt.Errorf("%w; %w", errNoLineEnds, err)
			case errors.Is(err, stores.ErrOddPath):
				skipped.Skipped++
				skipped.FirstSkipped = cmp.Or(skipped.FirstSkipped, fmt.Sprintf("line %d: %v", number, err))
				continue
			case err != nil:
				err = fmt.Errorf("%w; want one object per line", err)
			}
			if err != nil {
				yield(tapestry.GUID{}, fmt.Errorf("%w: line %d: %w", errRequest, number, err))
				return
			}
			if o.name == "" {
				continue
			}
			sampler.Add(o.guid, o.name)
			if empty = false; !yield(o.guid, nil) {
				return
			}
		}
		if empty && skipped.Skipped > 0 {
			yield(tapestry.GUID{}, fmt.Errorf("%w: %s", errRequest, skipped.FirstSkipped))
		}
	}
}

func isAtEnd(r *bufio.Reader) bool {
	_, err := r.Peek(1)
	return err != nil
}

// joinedHash matches a hash that has been appended to a comment, and has a comment of its own.
var joinedHash = regexp.MustCompile(`\S[ \t].*[\w+/=]{40}[ \t]+\S`)

// mayBeJoined reports whether line may be several lines whose ends have been removed.
func (n naming) mayBeJoined(line string) bool {
	return line != "" && (n.isPath(line) || joinedHash.MatchString(line))
}

// parseLine returns the object of a line, or the zero value if it has none. A path takes the whole
// line. A hash may be followed by a comment: sha256sum puts two characters before a file's name.
func (n naming) parseLine(line string) (object, error) {
	trimmed := strings.TrimLeft(line, " \t\\")
	switch {
	case trimmed == "" || line == ".": // find prints its starting point.
		return object{}, nil
	case n.isPath(line) && strings.Contains(line, " "+stores.PathPrefix):
		return object{}, errSeveralObjects
	case n.isPath(line):
		return n.parse(line)
	}
	end := strings.IndexAny(trimmed, " \t")
	if end < 0 || stores.IsPath(trimmed) {
		return n.parse(trimmed)
	}
	second, _, _ := strings.Cut(trimmed[end+1:], trimmed[end:end+1])
	if second != "" && second[0] != '*' {
		if _, err := n.hashes(second); err == nil {
			return object{}, errSeveralObjects
		}
	}
	return n.parse(trimmed[:end])
}
