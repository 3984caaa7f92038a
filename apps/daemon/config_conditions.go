package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// recheckInterval is how often a configuration that is invalid or not in effect is checked although
// no file has changed. The cause may be a busy port.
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
	changed  []string // the settings that are not in effect; nil if that is unknown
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
	return append(all, w.differenceConditions(s)...)
}

// differenceConditions names the settings that are not in effect: those that a reload has left, and
// those that have changed since.
func (w *configWatcher) differenceConditions(s *settings) (all []health.Condition) {
	restart, reload := s.restart, []string(nil)
	if w.settings == s && w.changed != nil {
		restart = nil
		for _, key := range w.changed {
			if slices.Contains(s.restart, key) {
				restart = append(restart, key)
			} else {
				reload = append(reload, key)
			}
		}
	}
	warn := func(kind string, keys []string, until, fix string) {
		text := "changed settings are not in effect: " + strings.Join(keys, ", ")
		if slices.ContainsFunc(keys, func(key string) bool { return table.Get(key).Is(setting.Access) }) {
			text += "; the former access rules apply until the " + until
		}
		if len(keys) > 0 {
			all = append(all, health.Condition{Kind: kind, Severity: health.Warning, Text: text, Fix: fix})
		}
	}
	warn("reload_needed", reload, "reload", "tapestry reload")
	warn("restart_needed", restart, "restart", "restart the daemon")
	if len(restart) > 0 && len(w.d.guard.changedByPrivacy(s.plan)) > 0 {
		all[len(all)-1].Text += "; the mirror and the relay limits still treat the overlay as open"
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
	unchanged := s == w.settings && stamp == w.stamp
	settled := w.invalid == nil && !slices.Contains(w.changed, "certificate_file")
	if unchanged && (settled || time.Since(w.checked) < recheckInterval) {
		return
	}
	// During a reload, trying a port could take it away from the daemon itself.
	if !w.d.rereadMu.TryLock() {
		return
	}
	defer w.d.rereadMu.Unlock()
	w.settings = w.d.settings.Load()
	w.stamp = stamp
	var next *plan
	next, w.invalid = w.validate()
	w.checked = time.Now()
	w.changed = nil
	if next == nil {
		return
	}
	if unchanged {
		w.renewCertificate(next)
	}
	seeds := difference{key: "seed_file", contents: true} // The node reads that file by itself.
	w.changed = keysOf(w.d.differences(w.settings.plan, next), seeds)
}

// renewCertificate applies a new certificate without a reload. It has been verified, so unlike a
// list it cannot be half written, and the former one would expire.
func (w *configWatcher) renewCertificate(next *plan) {
	former := w.d.guard.certificate
	if err := w.d.guard.applyCertificate(next); err != nil {
		w.d.log.Warn("cannot apply the new certificate", "error", err)
	} else if w.d.guard.certificate != former {
		w.d.log.Info("applied the new certificate", "file", next.cfg.CertificateFile)
	}
}

// validate returns the plan or the error of the next start. It returns neither if a file is a
// stream, because reading one would block, or consume the data.
func (w *configWatcher) validate() (*plan, error) {
	if isStream(w.d.cfg.File) {
		return nil, nil
	}
	cfg, err := w.d.loadConfig()
	if cfg.State != "" {
		w.files = inputFiles(cfg)
	}
	if err != nil || slices.ContainsFunc(w.files, isStream) {
		return nil, err
	}
	return prepare(cfg, w.d.asPredecessor(cfg))
}

// inputFiles returns the paths of the files that prepare reads. Some are empty.
func inputFiles(cfg config.Config) []string {
	all := append(state.Files(cfg.State), cfg.File)
	for _, key := range table.With(setting.Input) {
		all = append(all, table.Strings(&cfg, key)...)
	}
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
		if _, err := os.Stat(path); err == nil && !folder.SameFile(path, p.cfg.File) {
			warn("config_ignored", path, "a config file is not loaded: "+path, "move its settings to "+p.cfg.File+", or pass it to --config")
		}
	}
	return all
}
