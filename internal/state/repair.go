package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// withAdvice adds what to do to an error from accessing the state directory dir.
func withAdvice(dir string, err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: run as the owner of %s, or give this user access to it with chown -R and chmod -R u+rwX", err, dir)
	case atomicfile.DiskUnwritable(err):
		return fmt.Errorf("%w: free up disk space, or make the disk writable", err)
	}
	return err
}

// isDamage reports whether err concerns the contents of a file, rather than access to it.
func isDamage(err error) bool {
	_, access := errors.AsType[*fs.PathError](err)
	return err != nil && !access
}

// blank holds the characters that a power failure can leave in place of a file's contents.
const blank = "\x00 \r\n"

// isBlank reports whether a file is empty or zero-filled.
func isBlank(data []byte) bool { return len(bytes.Trim(data, blank)) == 0 }

// keepDamaged copies a damaged file that is about to be replaced, unless it is empty.
func keepDamaged(path string) error {
	data, err := input.ReadBytes(path, maxRosterFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || len(data) == 0 {
		return err
	}
	return writeFile(path+".damaged", data)
}

// restrictModes makes the key, the secrets and the datastore private if all users can access them.
func restrictModes(dir string) {
	if runtime.GOOS == "windows" {
		return // Modes do not describe access there.
	}
	for _, name := range []string{keyFile, signerFile, secretFile, secretFile + ".old", secretFile + ".damaged", storeDir} {
		path := filepath.Join(dir, name)
		info, err := os.Lstat(path)
		if err != nil || info.Mode()&fs.ModeSymlink != 0 || info.Mode()&0o006 == 0 {
			continue
		}
		if err := os.Chmod(path, info.Mode()&0o700); err != nil {
			logger.Warnw("the mode of a secret file gives all users access", "error", err)
		}
	}
}

// truncatedSecret matches a generated secret that has lost its end, but is long enough to be valid.
var truncatedSecret = regexp.MustCompile(`^[A-Z2-7]{16,25}$`)

// Inspect looks for damage to the saved secrets. t is the token of this start, or nil.
func (o *Overlay) Inspect(t *token.Token) {
	if !o.HasSecret {
		return
	}
	_, err := ReadSecrets(o.Path)
	text, _ := ReadText(o.Path)
	isLonger := func(secret string) bool { return secret != text && strings.HasPrefix(secret, text) }
	raw, _ := input.ReadBytes(o.Path, input.MaxKeyFile)
	mayBeCut := err == nil && t != nil && !slices.Contains(t.Secrets, text) && !bytes.HasSuffix(raw, []byte("\n"))
	o.SecretDamaged = isDamage(err) || (mayBeCut && slices.ContainsFunc(t.Secrets, isLonger))
	if t == nil && truncatedSecret.MatchString(text) {
		logger.Warnw("the secret seems to be truncated: "+restoreAdvice+", or copy the file from another member", "path", o.Path)
	}
}

const restoreAdvice = "start with a token from a member of the overlay, restore the file from a backup"

// Damage returns an error with advice if a file of the overlay is damaged. Save repairs it.
func (o *Overlay) Damage() error {
	switch {
	case o.SecretDamaged:
		return fmt.Errorf("%s is empty or damaged: %s, or copy it from another member", o.Path, restoreAdvice)
	case o.infoDamage != nil && o.HasSecret:
		return fmt.Errorf("%w; the file is damaged: %s, or delete it if %s holds the current secret", o.infoDamage, restoreAdvice, o.Path)
	case o.infoDamage != nil:
		return fmt.Errorf("%w; the file is damaged: %s, or pass the overlay's secret", o.infoDamage, restoreAdvice)
	}
	return nil
}

// CheckRepair refuses a repair with t that could bring back a retired secret.
func (o *Overlay) CheckRepair(t *token.Token) error {
	secretLost := o.SecretDamaged || (!o.HasSecret && !o.External)
	switch {
	case secretLost && o.hasUsed(t):
		return o.checkSecretRepair(t)
	case !o.SecretDamaged && o.infoDamage != nil && t != nil:
		return o.checkInfoRepair(t)
	}
	return nil
}

// checkSecretRepair checks a token that is left over from an earlier start. A crash truncates or
// garbles a file, so any other text is an operator's mistake, perhaps during a rotation.
func (o *Overlay) checkSecretRepair(t *token.Token) error {
	text, _ := ReadText(o.Path)
	text = strings.Trim(text, blank)
	edited := !strings.ContainsFunc(text, isBinary) && !bytes.HasPrefix(secretText(t.Secrets), []byte(text))
	if _, err := ReadSecrets(o.Path); err != nil && edited {
		return fmt.Errorf("%w; correct the file, or start with a new token from a member", err)
	}
	if slices.ContainsFunc(t.Secrets, o.isRetired) {
		return fmt.Errorf("%s is missing or damaged, and the secret has been rotated since this token was used: "+
			"start with a new token from a member, or copy the file from one", o.Path)
	}
	return nil
}

func isBinary(r rune) bool {
	return r == utf8.RuneError || (unicode.IsControl(r) && !unicode.IsSpace(r))
}

// checkInfoRepair refuses a token that contradicts an intact secret. Only OverlayFile could show
// whether the token is new, or older than a rotation of the secret.
func (o *Overlay) checkInfoRepair(t *token.Token) error {
	stored, err := ReadSecrets(o.Path)
	if err != nil || slices.Contains(t.Secrets, stored[0]) {
		return nil
	}
	return fmt.Errorf("%w; the file is damaged, and the token lacks the secret in %s: use a current token, or delete both files", o.infoDamage, o.Path)
}

// RecoverNetwork takes the overlay's name from the datastore if it was lost with OverlayFile, and
// reports whether it has done so. The node would otherwise start alone, without its data.
func (o *Overlay) RecoverNetwork(store datastore.Datastore, setting, byDefault string) (bool, error) {
	if !o.infoLost || o.Network != "" || setting != byDefault {
		return false, nil
	}
	var only string
	for e, err := range datastore.QueryIter(context.Background(), store, query.Query{Prefix: "/tapestry", KeysOnly: true}) {
		name, _, _ := strings.Cut(strings.TrimPrefix(e.Key, "/tapestry/"), "/")
		ambiguous := only != "" && name != only
		if err != nil || name == byDefault || ambiguous {
			return false, overlay.DatastoreError(err)
		}
		only = name
	}
	o.Network = only
	return only != "", nil
}
