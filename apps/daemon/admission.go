package daemon

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// A revocation names either one certificate, or a node with all its certificates.
type revocation struct {
	serial uint64
	node   tapestry.ID
}

// revocations holds the contents of a revocation list.
type revocations map[revocation]bool

// revokes reports whether c is revoked, by serial number or by peer ID.
func (r revocations) revokes(c admission.Certificate) bool {
	return r[revocation{serial: c.Serial}] || r[revocation{node: tapestry.NodeIDFromPeer(c.Peer)}]
}

// admissionOptions returns the node's admission option, or nil if no certificate is configured.
func (g *guard) admissionOptions() ([]tapestry.Option, error) {
	operators, err := g.cfg.Operators()
	if g.cfg.CertificateFile == "" || err != nil {
		return nil, err
	}
	revoked := func(c admission.Certificate) bool { return g.lists.Load().revoked.revokes(c) }
	return []tapestry.Option{tapestry.WithAdmission(operators, g.certificate, revoked)}, nil
}

// readAdmission reads the certificate and revocation files. Errors name the setting, and for
// an invalid certificate also the command that issues a new one.
func (p *plan) readAdmission() error {
	cfg := p.cfg
	operators, err := cfg.Operators()
	if cfg.CertificateFile == "" || err != nil {
		return err
	}
	if cfg.RevokedFile != "" {
		p.lists.revokedFile = cfg.RevokedFile
		if p.lists.revoked, err = readRevoked(cfg.RevokedFile); err != nil {
			return fmt.Errorf("revoked_file: %w", err)
		}
	}
	rules := admission.Rules{Network: cfg.Network, Operators: operators, Revoked: p.lists.revoked.revokes}
	if p.certificate, err = p.readCertificate(cfg.CertificateFile, rules); err != nil {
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

// readRevoked reads a revocation list: one serial number, peer ID or node ID per line. It returns
// the valid entries even with an error.
func readRevoked(path string) (all revocations, invalid error) {
	text, err := input.ReadBytes(path, input.MaxFile)
	if err != nil {
		return nil, err
	}
	all = revocations{}
	for line, err := range input.Lines(path, bytes.NewReader(text)) {
		if err != nil {
			return all, cmp.Or(invalid, err)
		}
		if serial, err := strconv.ParseUint(line.Text, 10, 64); err == nil {
			all[revocation{serial: serial}] = true
		} else if id, err := parseNode(line.Text); err == nil {
			all[revocation{node: id}] = true
		} else if invalid == nil {
			invalid = line.Wrap(fmt.Errorf("%q is neither a certificate serial number nor a peer ID or node ID: %w", line.Text, err))
		}
	}
	return all, invalid
}

// applyCertificate applies a reloaded certificate, provided that its path is unchanged. One from an
// operator that the running node does not trust takes effect at the next start, together with the
// changed operator setting.
func (g *guard) applyCertificate(next *plan) error {
	if !g.hasNewCertificate(next) {
		return nil
	}
	err := g.node.RenewCertificate(next.certificate)
	if errors.Is(err, admission.ErrForeign) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("certificate_file: %w", err)
	}
	g.certificate = next.certificate
	return nil
}

func (g *guard) hasNewCertificate(next *plan) bool {
	return next.cfg.CertificateFile == g.cfg.CertificateFile && next.certificate != g.certificate
}
