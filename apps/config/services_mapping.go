package config

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

// A serviceMapping is an entry of expose or connect that the config file has as a mapping. Its
// values go into a spec as they are, without the quoting rules of the text form.
type serviceMapping struct {
	line          int
	name, address string
	options       []serviceOption
	err           error // not a decoding error, so that SalvageAccess still reads the other entries
}

type serviceOption struct {
	line       int
	key, value string
}

// String returns the text that represents m in Config.Expose or Config.Connect.
func (m *serviceMapping) String() string {
	words := []string{escapeSpaces(m.name + "=" + m.address)}
	for _, o := range m.options {
		words = append(words, escapeSpaces(o.key+"="+o.value))
	}
	return strings.Join(words, " ")
}

func escapeSpaces(text string) string { return strings.ReplaceAll(text, " ", `\ `) }

// A serviceSpec is a *tunnel.ExposeSpec or a *tunnel.ConnectSpec.
type serviceSpec interface {
	Set(key, value string) error
	Validate() error
}

func (m *serviceMapping) applyTo(spec serviceSpec) error {
	if m.err != nil {
		return m.err
	}
	for _, o := range m.options {
		if err := spec.Set(o.key, o.value); err != nil {
			return fmt.Errorf("%s, line %d: %w", m.name, o.line, err)
		}
	}
	if err := spec.Validate(); err != nil {
		return fmt.Errorf("%s, line %d: %w", m.name, m.line, err)
	}
	return nil
}

// serviceMappings has the mappings of the config file, by their text in Config.
type serviceMappings map[string]*serviceMapping

// add records the mappings of e, and applies besideFile to each option check-ca.
func (all serviceMappings) add(file string, e Entry) {
	for i, text := range e.Values {
		if e.services == nil || e.services[i] == nil {
			e.Values[i] = resolveCheckCA(file, text)
			continue
		}
		m := e.services[i]
		for j, o := range m.options {
			if o.key == "check-ca" {
				m.options[j].value = besideFile(file, o.value)
			}
		}
		e.Values[i] = m.String()
		all[cleanEntry(e.Values[i])] = m
	}
}

// resolveCheckCA applies besideFile to the option check-ca of an entry in text form.
func resolveCheckCA(file, entry string) string {
	spec, err := tunnel.ParseExpose(entry)
	if err != nil || spec.CheckCA == "" {
		return entry
	}
	return entry + " check-ca=" + escapeSpaces(besideFile(file, spec.CheckCA)) // The last one counts.
}

func (all serviceMappings) exposeSpec(text string) (tunnel.ExposeSpec, error) {
	m := all[text]
	if m == nil {
		return tunnel.ParseExpose(text)
	}
	spec := tunnel.ExposeSpec{Name: m.name, Backend: tunnel.ExpandAddress(m.address)}
	err := m.applyTo(&spec)
	return spec, err
}

func (all serviceMappings) connectSpec(text string) (tunnel.ConnectSpec, error) {
	m := all[text]
	if m == nil {
		return tunnel.ParseConnect(text)
	}
	spec := tunnel.ConnectSpec{Name: m.name, Listen: tunnel.ExpandAddress(m.address)}
	err := m.applyTo(&spec)
	return spec, err
}
