package state

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// ReadText reads a secret file or token file in any common text encoding.
func ReadText(path string) (string, error) {
	text, err := input.ReadText(path, input.MaxKeyFile)
	return string(text), err
}

const secretAdvice = "create one with: openssl rand -hex 32"

// ReadSecrets reads one or two secrets, each on a line of its own. Errors never quote the file.
func ReadSecrets(path string) (secrets []string, err error) {
	text, err := ReadText(path)
	if errors.Is(err, fs.ErrNotExist) && token.LooksLikeSecret(path) {
		return nil, errors.New("want the path of a file, not the secret itself")
	} else if err != nil {
		return nil, err
	}
	if input.CheckText(text) != nil {
		return nil, cmp.Or(input.CheckFile(path, text), fmt.Errorf("%s is not a text file; %s", path, secretAdvice))
	}
	if _, err := token.Parse(text); err == nil {
		return nil, fmt.Errorf("%s contains a token, not a secret: pass it to --join-file", path)
	}
	for line := range strings.Lines(text) {
		if line = input.Unquote(line); line != "" && line[0] != '#' && !slices.Contains(secrets, line) {
			secrets = append(secrets, line)
		}
	}
	if len(secrets) == 0 {
		return nil, fmt.Errorf("%s contains no secret; %s", path, secretAdvice)
	}
	if err := records.CheckSecrets(secrets); err != nil {
		return nil, cmp.Or(input.CheckFile(path, text), fmt.Errorf("%s contains %w; %s", path, err, secretAdvice))
	}
	return secrets, nil
}

func secretText(secrets []string) []byte { return []byte(strings.Join(secrets, "\n") + "\n") }

// checkStorable returns an error unless ReadSecrets would read the secrets back unchanged.
func checkStorable(secrets []string) error {
	for _, s := range secrets {
		_, notToken := token.Parse(s)
		if notToken == nil || input.CheckText(s) != nil || input.Unquote(s) != s || strings.HasPrefix(s, "#") || strings.ContainsAny(s, "\r\n") {
			return fmt.Errorf("%w: a state directory cannot hold this secret: want one line of text that is not a token, "+
				"a comment, or enclosed in quotes or spaces; see NewSecret", overlay.ErrOption)
		}
	}
	return nil
}
