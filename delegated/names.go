package delegated

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"regexp"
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
func namingOf(query url.Values, hashes func(string) (tapestry.GUID, error)) (naming, error) {
	onlyPaths, err := boolIn(query, "paths")
	return naming{hashes, onlyPaths}, err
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
	return object{name, g}, withPathHint(err)
}

// withPathHint extends the error about a hash, because its name may be meant as a path.
func withPathHint(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w (a path must be relative, and begin with ./ unless the request has ?paths=true)", err)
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

var errNoLineEnds = errors.New("the list has no line ends; curl -d removes them, so send it with -T FILE or --data-binary @FILE")

var errEmptyList = errors.New("the list has no objects, so nothing has changed; check the command that makes it, " +
	"or add ?allow-empty=true to withdraw all objects")

// skippedLines describes the lines of a list that have been skipped.
type skippedLines struct {
	Skipped      int    `json:"skipped,omitempty"`
	FirstSkipped string `json:"first_skipped,omitempty"`
}

// lines iterates over the objects of a list that has one per line. It refuses a whole list in one
// line, because a replacement would withdraw all other objects, and an empty one unless allowEmpty
// is set. It skips and counts a header row and the paths that cannot be announced, unless the list
// has nothing else.
func (n naming) lines(body io.Reader, allowEmpty bool, sampler *stores.Sampler, skipped *skippedLines) iter.Seq2[tapestry.GUID, error] {
	return func(yield func(tapestry.GUID, error) bool) {
		empty := true
		pathSize := 0 // the bytes since the start of the last path, or 0 after a hash
		lines := bufio.NewReaderSize(input.NewReader(body), input.MaxLine)
		for number, readErr := 1, error(nil); readErr == nil; number++ {
			var line []byte
			line, readErr = lines.ReadSlice('\n')
			text := strings.TrimSuffix(string(line), "\n")
			o, err := n.parseLine(text)
			// find prints a name that has line breaks as several lines.
			isFragment := !n.isPath(text) && (err != nil || o.name == "") && !strings.HasPrefix(text, "/")
			continues := isFragment && pathSize > 0 && pathSize < stores.MaxPath
			if !continues {
				pathSize = 0
			}
			if continues || stores.IsPath(text) {
				pathSize += len(line)
			}
			switch isOnly := number == 1 && readErr != nil && strings.TrimSpace(text) != ""; {
			case readErr != nil && readErr != io.EOF && readErr != bufio.ErrBufferFull:
				err = readErr
			case strings.ContainsRune(text, 0):
				err = errors.New("it has a zero byte; want UTF-8 with one object per line, as find prints without -print0")
			case isOnly && err != nil:
				err = fmt.Errorf("%w; %w", errNoLineEnds, err)
			case isOnly && (readErr == bufio.ErrBufferFull || o.name == "" || n.isPath(o.name) || joinedHash.MatchString(text)):
				err = errNoLineEnds
			case readErr == bufio.ErrBufferFull:
				err = fmt.Errorf("it is longer than %d bytes", input.MaxLine)
			case number == 1 && !n.isPath(o.name) && joinedHash.MatchString(text) && isAtEnd(lines):
				err = errors.New("it has several objects; want one object per line")
			case errors.Is(err, stores.ErrOddPath), err != nil && (continues || (empty && skipped.Skipped == 0 && input.IsHeading(text))):
				skipped.Skipped++
				skipped.FirstSkipped = cmp.Or(skipped.FirstSkipped, fmt.Sprintf("line %d: %v", number, err))
				continue
			}
			if err != nil {
				yield(tapestry.GUID{}, fmt.Errorf("%w: line %d: %w", errRequest, number, err))
				return
			}
			if o.name == "" {
				continue
			}
			sampler.Add(o.guid, o.name)
			empty = empty && strings.HasPrefix(strings.TrimSpace(text), "#") // With onlyPaths, that may be a comment or a path.
			if !yield(o.guid, nil) {
				return
			}
		}
		if empty && skipped.Skipped > 0 {
			yield(tapestry.GUID{}, fmt.Errorf("%w: %s", errRequest, skipped.FirstSkipped))
		} else if empty && !allowEmpty {
			yield(tapestry.GUID{}, badRequest(errEmptyList))
		}
	}
}

func isAtEnd(r *bufio.Reader) bool {
	_, err := r.Peek(1)
	return err != nil
}

// joinedHash matches a line in which a hash has been appended to a comment, or to a column if the
// hash has a column of its own.
var joinedHash = regexp.MustCompile(`#.*` + hashLike + `|\S[ \t,;|"].*` + hashLike + `[ \t,;|"]+\S`)

// checksumLine matches the output of sha256sum and its relatives.
var checksumLine = regexp.MustCompile(`^\\?[[:xdigit:]]{40,} [ *]`)

// hashLike matches the end of a hash in hex, of a CID, or of a SHA-256 in base64.
const hashLike = `([[:xdigit:]]{40}|[[:alnum:]]{46}|sha256-[\w+/=-]{43,44})`

// twoColumns matches the first two columns of a line. After two spaces, the second is empty.
var twoColumns = regexp.MustCompile(`^[^ \t]*[ \t]?[^ \t]*`)

// parseLine returns the object of a line, or the zero value if it has none. A path takes the whole
// line, apart from trailing white space.
func (n naming) parseLine(line string) (object, error) {
	line = strings.TrimRight(line, " \t")
	trimmed := strings.TrimLeft(line, " \t\\")
	switch {
	case trimmed == "" || line == ".": // find prints its starting point.
		return object{}, nil
	case n.isPath(line) && checksumLine.MatchString(line):
		return object{}, errors.New("it is a checksum with a name, but the request has ?paths=true; send only the names, or omit that")
	case n.isPath(line) && strings.Contains(line, " "+stores.PathPrefix):
		return object{}, fmt.Errorf("%w %s may be several; want one object per line", stores.ErrOddPath, input.Excerpt(line))
	case n.isPath(line):
		return n.parse(line)
	case stores.IsPath(trimmed):
		return n.parse(trimmed)
	}
	g, name, err := input.ListedObject(line, n.hashes)
	if err != nil { // A file's name, or a later column, may be a hash too.
		g, name, err = input.ListedObject(twoColumns.FindString(trimmed), n.hashes)
	}
	return object{name, g}, withPathHint(err)
}
