package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// addressKeys has the settings that list services, and the key of an entry's address in a mapping.
var addressKeys = map[string]string{"expose": "backend", "connect": "listen"}

// decodeServices decodes the value of expose or connect into e. The value maps names to entries, or
// is a list whose items are strings, mappings of one name, or options with the key name. An entry
// is an address, a mapping of options, or a list of those.
func decodeServices(e *Entry, value *yaml.Node) error {
	e.List = true
	d := serviceDecoder{into: e, addressKey: addressKeys[e.Key]}
	for _, item := range elements(value) {
		switch {
		case isOmitted(item):
		case item.Kind != yaml.MappingNode:
			d.add(d.scalar(e.Key, item), nil)
		case item == value || len(item.Content) == 2:
			d.addNamed(item, item != value)
		default:
			d.addOptions("", item)
		}
	}
	return errors.Join(d.errs...)
}

type serviceDecoder struct {
	into       *Entry
	addressKey string
	errs       []error
}

func (d *serviceDecoder) failf(at *yaml.Node, format string, args ...any) {
	d.errs = append(d.errs, fmt.Errorf("%s: line %d: %s", d.into.Key, at.Line, fmt.Sprintf(format, args...)))
}

func (d *serviceDecoder) add(text string, m *serviceMapping) {
	d.into.Values = append(d.into.Values, text)
	d.into.services = append(d.into.services, m)
}

// addNamed adds a mapping from names to entries. Outside a list, a setting that is indented by
// mistake looks like the short form NAME: ADDRESS, which therefore excludes the names of settings.
func (d *serviceDecoder) addNamed(mapping *yaml.Node, inList bool) {
	for pair := range slices.Chunk(mapping.Content, 2) {
		name := input.Unquote(pair[0].Value)
		entries := slices.DeleteFunc(elements(pair[1]), isOmitted)
		if len(entries) == 0 {
			d.failf(pair[0], "%s is empty: want an address, or options such as {%s: 8080}", name, d.addressKey)
		}
		for _, entry := range entries {
			switch {
			case entry.Kind == yaml.MappingNode:
				d.addOptions(name, entry)
			case !inList && slices.Contains(Keys(), canonicalKey(name)):
				m := &serviceMapping{name: name, address: d.scalar(name, entry)}
				m.err = fmt.Errorf("line %d: %s is a setting: remove its indentation, or for a service of that name, write %[2]s: {%s: ADDRESS}",
					pair[0].Line, name, d.addressKey)
				d.add(m.String(), m)
			default: // Options in text form may follow the address.
				d.add(escapeSpaces(name)+"="+d.scalar(name, entry), nil)
			}
		}
	}
}

// addOptions adds one entry. If name is empty, the options must have it.
func (d *serviceDecoder) addOptions(name string, mapping *yaml.Node) {
	m := &serviceMapping{line: mapping.Line, name: name}
	for pair := range slices.Chunk(mapping.Content, 2) {
		key := strings.ReplaceAll(strings.ToLower(pair[0].Value), "_", "-")
		for _, value := range d.optionValues(key, pair[1]) {
			switch {
			case key == "name" && m.name != "", key == d.addressKey && m.address != "":
				d.failf(pair[0], "%s: want one per entry", key)
			case key == "name":
				m.name = value
			case key == d.addressKey:
				m.address = value
			default:
				m.options = append(m.options, serviceOption{pair[0].Line, key, value})
			}
		}
	}
	if m.name == "" || m.address == "" {
		d.failf(mapping, "want a name and an address, such as {name: web, %s: 8080}", d.addressKey)
	}
	d.add(m.String(), m)
}

// optionValues returns the values of an option. A list of hosts may be empty in any notation,
// because an error would fail the reload, and leave access to the host that was removed.
func (d *serviceDecoder) optionValues(key string, value *yaml.Node) (all []string) {
	listsHosts := key == "allow" || key == "peer"
	for _, n := range elements(value) {
		text := input.Unquote(d.scalar(key, n))
		if listsHosts && n.Tag == "!!null" {
			continue
		}
		if listsHosts {
			text = input.Clean(text)
		}
		if text != "" {
			all = append(all, text)
		}
	}
	if len(all) == 0 && listsHosts {
		return []string{tunnel.EmptyList}
	}
	if len(all) == 0 {
		d.failf(value, "%s has no value", key)
	}
	return all
}

func (d *serviceDecoder) scalar(key string, n *yaml.Node) string {
	text, err := scalarText(n)
	if err != nil {
		d.failf(n, "%s: %v", key, err)
	}
	return text
}

// elements returns the items of a list, or else n itself, with aliases resolved.
func elements(n *yaml.Node) (all []*yaml.Node) {
	n = cmp.Or(n.Alias, n)
	if n.Kind != yaml.SequenceNode {
		return []*yaml.Node{n}
	}
	for _, item := range n.Content {
		all = append(all, cmp.Or(item.Alias, item))
	}
	return all
}
