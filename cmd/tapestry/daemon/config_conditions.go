package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/input"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// recheckInterval is how often an invalid configuration is checked although no file has changed.
// The cause may be a busy port.
const recheckInterval = 10 * time.Second

// A configWatcher reports the conditions of the configuration. It reads the files again only when
// they change.
type configWatcher struct {
	d        *Daemon
	settings *settings // at the latest check
	files    []string
	stamp    string
	checked  time.Time
	invalid  error
}

// watchConfig completes the start: from now on, the configuration can be reloaded.
func (d *Daemon) watchConfig() error {
	d.settings.Store(&settings{plan: d.initial})
	w := &configWatcher{d: d, files: inputFiles(d.cfg)}
	d.health.Register("configuration", w.conditions)
	return nil
}

func (w *configWatcher) conditions() []health.Condition {
	s := w.d.settings.Load()
	w.check(s)
	all := s.plan.warnings()
	if s.failure != nil {
		all = append(all, health.Condition{
			Kind: "reload_failed", Severity: health.Error,
			Text: "the latest configuration reload failed: " + summarize(s.failure) + "; " + accessAfterFailure(s.revoked),
			Fix:  "correct that, and run tapestry reload; until then, the previous configuration applies",
		})
	}
	if w.invalid != nil && (s.failure == nil || s.failure.Error() != w.invalid.Error()) {
		all = append(all, health.Condition{
			Kind: "config_invalid", Severity: health.Error, Text: "the configuration is invalid, so the next start would fail: " + summarize(w.invalid),
			Fix: "correct it, and run tapestry reload",
		})
	}
	if len(s.restart) > 0 {
		text := "changed settings are not in effect: " + strings.Join(s.restart, ", ")
		if slices.ContainsFunc(s.restart, controlsAccess) {
			text += "; the former access rules apply until the restart"
		}
		all = append(all, health.Condition{Kind: "restart_needed", Severity: health.Warning, Text: text, Fix: "restart the daemon"})
	}
	return all
}

// summarize returns the text of an error without tokens, and without a list of known keys.
func summarize(err error) string {
	text, _, _ := strings.Cut(err.Error(), " (known: ")
	return token.Redact(text)
}

func (w *configWatcher) check(s *settings) {
	stamp := stampOf(w.files)
	if s == w.settings && stamp == w.stamp && (w.invalid == nil || time.Since(w.checked) < recheckInterval) {
		return
	}
	// During a reload, trying a port could take it away from the daemon itself.
	if !w.d.rereadMu.TryLock() {
		return
	}
	defer w.d.rereadMu.Unlock()
	w.settings = s
	w.stamp = stamp
	w.invalid = w.validate()
	w.checked = time.Now()
}

// validate returns the error of the next start. It opens no stream, because reading one would
// block, or consume the data.
func (w *configWatcher) validate() error {
	if isStream(w.d.cfg.File) {
		return nil
	}
	cfg, err := w.d.loadConfig()
	if cfg.State != "" {
		w.files = inputFiles(cfg)
	}
	if err != nil || slices.ContainsFunc(w.files, isStream) {
		return err
	}
	_, err = w.d.prepareNext(cfg)
	return err
}

// inputFiles returns the paths of the files that prepare reads. Some are empty.
func inputFiles(cfg config.Config) []string {
	all := append(state.Files(cfg.State), cfg.File, cfg.SeedFile, cfg.JoinFile, cfg.SecretFile, cfg.AllowFile, cfg.CertificateFile,
		cfg.RevokedFile, cfg.SwarmKeyFile, cfg.HTTPTokenFile, cfg.IPFSAuthFile, cfg.MirrorCredentials)
	for _, r := range cfg.MirrorRegistries { // unordered: sorted below
		all = append(all, r.CA, r.Cert, r.Key)
	}
	exposed, _, _ := cfg.Services() // prepare reports the error.
	for _, e := range exposed {
		all = append(all, e.CheckCA)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// isStream reports whether path is a pipe, a socket or a device.
func isStream(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}

// stampOf returns a text that changes when one of the files does.
func stampOf(files []string) string {
	var stamp strings.Builder
	for _, path := range files {
		if info, err := os.Stat(path); err == nil {
			fmt.Fprintln(&stamp, path, info.Size(), info.Mode(), info.ModTime().UnixNano())
		}
	}
	return stamp.String()
}

// commentedSecret matches a generated secret that is followed by a comment in any common style.
var commentedSecret = regexp.MustCompile(`^["']?[\w+/=-]{26,}["']?(#|\s+(//|;|--|\())`)

func hasComment(value string) bool {
	_, found := input.CutComment(value)
	return found || commentedSecret.MatchString(value)
}

// warnings describes input that is valid, but probably not read as its author meant it.
func (p *plan) warnings() (all []health.Condition) {
	warn := func(kind, subject, text, fix string) {
		all = append(all, health.Condition{Kind: kind, Subject: subject, Severity: health.Warning, Text: text, Fix: fix})
	}
	const move = "move the comment to a line of its own that starts with #"
	if slices.ContainsFunc(p.private.Secrets, hasComment) {
		warn("comment_in_value", "secret_file", "a comment is part of the secret, so members without it reject this node: "+p.private.Path,
			move+", and run tapestry reload; if all members have the comment, rotate the secret instead")
	}
	if hasComment(p.secrets.ipfs) {
		warn("comment_in_value", "ipfs_auth_file", "a comment is part of the secret for IPFS: "+p.cfg.IPFSAuthFile, move+", and run tapestry reload")
	}
	if hasComment(p.cfg.Zone) {
		warn("comment_in_value", "zone", fmt.Sprintf("a comment is part of the zone: %q", p.cfg.Zone), move+", and restart")
	}
	if names := p.cfg.UnknownVariables; len(names) > 0 {
		warn("unknown_variable", "", "unknown environment variables are ignored: "+strings.Join(names, ", "),
			"if they are meant as settings, find their names in tapestry daemon --help, and restart")
	}
	for _, name := range []string{"config.yml", "config.yaml.txt"} {
		path := filepath.Join(p.cfg.State, name)
		if _, err := os.Stat(path); err == nil && !sameFile(path, p.cfg.File) {
			warn("config_ignored", path, "a config file is not loaded: "+path, "move its settings to "+p.cfg.File+", or pass it to --config")
		}
	}
	return all
}
