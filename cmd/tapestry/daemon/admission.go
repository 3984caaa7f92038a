package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strconv"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/input"
)

// credentials holds the contents of the certificate and revocation files.
type credentials struct {
	certificate string // the daemon's own certificate; empty if it needs none
	serials     map[uint64]bool
	peers       map[tapestry.ID]bool
}

// revokes reports whether c is revoked, by serial number or by peer ID.
func (a *credentials) revokes(c admission.Certificate) bool {
	return a.serials[c.Serial] || a.peers[tapestry.NodeIDFromPeer(c.Peer)]
}

// admissionOptions returns the node's admission option, or nil if no certificate is configured.
func (d *Daemon) admissionOptions() ([]tapestry.Option, error) {
	operators, err := d.cfg.Operators()
	if d.cfg.CertificateFile == "" || err != nil {
		return nil, err
	}
	revoked := func(c admission.Certificate) bool { return d.credentials.Load().revokes(c) }
	return []tapestry.Option{tapestry.WithAdmission(operators, d.credentials.Load().certificate, revoked)}, nil
}

// readAdmission reads the certificate and revocation files. Errors name the setting, and for
// an invalid certificate also the command that issues a new one.
func (p *plan) readAdmission() error {
	cfg, a := p.cfg, &p.credentials
	operators, err := cfg.Operators()
	if cfg.CertificateFile == "" || err != nil {
		return err
	}
	if cfg.RevokedFile != "" {
		if err := a.readRevoked(cfg.RevokedFile); err != nil {
			return fmt.Errorf("revoked_file: %w", err)
		}
	}
	rules := admission.Rules{Network: cfg.Network, Operators: operators, Revoked: a.revokes}
	if a.certificate, err = p.readCertificate(cfg.CertificateFile, rules); err != nil {
		return fmt.Errorf("certificate_file: %s: %w: ask the operator for the output of tapestry admit %s --network %s",
			cfg.CertificateFile, err, p.selfText(), cfg.Network)
	}
	return nil
}

// readCertificate reads a certificate and verifies that it admits this node.
func (p *plan) readCertificate(path string, rules admission.Rules) (string, error) {
	text, err := readToken(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", errors.New("no such file")
	}
	if err != nil {
		return "", err
	}
	text, _ = input.CutComment(text)
	c, err := admission.Parse(text)
	if err != nil {
		return "", err
	}
	if c.Network == p.cfg.FormerNetwork { // see keepNetwork
		rules.Network = c.Network
	}
	return text, rules.Check(c, p.self, time.Now())
}

// readRevoked reads a revocation list: one serial number, peer ID or node ID per line.
func (a *credentials) readRevoked(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	a.serials, a.peers = map[uint64]bool{}, map[tapestry.ID]bool{}
	for line, err := range input.Lines(path, f) {
		if err != nil {
			return err
		}
		if serial, err := strconv.ParseUint(line.Text, 10, 64); err == nil {
			a.serials[serial] = true
			continue
		}
		id, err := parseNode(line.Text)
		if err != nil {
			return line.Wrap(fmt.Errorf("%q is neither a certificate serial number nor a peer ID or node ID: %w", line.Text, err))
		}
		a.peers[id] = true
	}
	return nil
}

// applyCredentials applies reloaded credentials, provided that their file paths are unchanged. A
// certificate from an operator that the running node does not trust takes effect at the next start,
// together with the changed operator setting.
func (d *Daemon) applyCredentials(next *plan) (applied []string, _ error) {
	if d.cfg.CertificateFile == "" || next.cfg.CertificateFile == "" {
		return nil, nil
	}
	now, read := *d.credentials.Load(), next.credentials
	if next.cfg.RevokedFile == d.cfg.RevokedFile && !(maps.Equal(now.serials, read.serials) && maps.Equal(now.peers, read.peers)) {
		now.serials, now.peers = read.serials, read.peers
		d.credentials.Store(&now)
		applied = append(applied, "revoked_file")
	}
	if next.cfg.CertificateFile != d.cfg.CertificateFile || read.certificate == now.certificate {
		return applied, nil
	}
	err := d.node.RenewCertificate(read.certificate)
	if errors.Is(err, admission.ErrForeign) {
		return applied, nil
	}
	if err != nil {
		return nil, fmt.Errorf("certificate_file: %w", err)
	}
	renewed := now
	renewed.certificate = read.certificate
	d.credentials.Store(&renewed)
	return append(applied, "certificate_file"), nil
}
