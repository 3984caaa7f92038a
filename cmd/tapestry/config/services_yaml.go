package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/forward"
)

// addressKeys has the settings that list services, and the key of an entry's address in a mapping.
var addressKeys = map[string]string{"expose": "backend", "connect": "listen"}

// flattenServices rewrites the mappings in the value of expose or connect as strings. The value
// maps names to entries, or is a list whose items are strings, mappings of one name, or options
// with the key name. An entry is an address, a mapping of options, or a list of those.
func flattenServices(setting string, value *yaml.Node) (*yaml.Node, error) {
	f := serviceFlattener{addressKey: addressKeys[setting]}
	switch value.Kind {
	case yaml.MappingNode:
		f.addMapping(value)
	case yaml.SequenceNode:
		for _, item := range elements(value) {
			switch {
			case item.Kind != yaml.MappingNode:
				f.items = append(f.items, item)
			case len(item.Content) != 2:
				f.addOptions("", item)
			default:
				f.addMapping(item)
			}
		}
	default:
		return value, nil
	}
	return &yaml.Node{Kind: yaml.SequenceNode, Content: f.items}, errors.Join(f.errs...)
}

type serviceFlattener struct {
	addressKey string
	items      []*yaml.Node
	errs       []error
}

func (f *serviceFlattener) failf(at *yaml.Node, format string, args ...any) {
	f.errs = append(f.errs, fmt.Errorf("line %d: %s", at.Line, fmt.Sprintf(format, args...)))
}

func (f *serviceFlattener) add(text string) {
	f.items = append(f.items, &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: text})
}

// addMapping adds a mapping from names to entries.
func (f *serviceFlattener) addMapping(mapping *yaml.Node) {
	for pair := range slices.Chunk(mapping.Content, 2) {
		name := escapeSpaces(pair[0].Value)
		for _, entry := range f.values(pair[0], pair[1]) {
			if entry.Kind == yaml.MappingNode {
				f.addOptions(name, entry)
			} else {
				f.add(name + "=" + entry.Value)
			}
		}
	}
}

// addOptions adds one entry. If name is empty, the options must have it.
func (f *serviceFlattener) addOptions(name string, mapping *yaml.Node) {
	var address, options string
	for pair := range slices.Chunk(mapping.Content, 2) {
		key := strings.ToLower(pair[0].Value)
		for _, value := range f.values(pair[0], pair[1]) {
			text := escapeSpaces(strings.TrimSpace(value.Value))
			switch {
			case value.Kind != yaml.ScalarNode || strings.HasSuffix(text, `\`):
				f.failf(value, "%s: want a value, or a list of values", key)
			case key == "name" && name != "", key == f.addressKey && address != "":
				f.failf(value, "%s: want one per entry", key)
			case key == "name":
				name = text
			case key == f.addressKey:
				address = text
			default:
				options += " " + escapeSpaces(key) + "=" + text
			}
		}
	}
	if name == "" || address == "" {
		f.failf(mapping, "want a name and an address, such as {name: web, %s: 8080}", f.addressKey)
	}
	f.add(name + "=" + address + options)
}

// values returns the values of a key. An empty list is an error: for allow, it would mean everyone.
func (f *serviceFlattener) values(key, value *yaml.Node) []*yaml.Node {
	all := slices.DeleteFunc(elements(value), isOmitted)
	if len(all) == 0 {
		f.failf(key, "%s is empty: give it a value, or remove it", key.Value)
	}
	return all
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

func escapeSpaces(text string) string { return strings.ReplaceAll(text, " ", `\ `) }

// resolveCheckCA applies besideFile to the option check-ca of an entry of expose.
func resolveCheckCA(file, entry string) string {
	spec, err := forward.ParseExpose(entry)
	if err != nil || spec.CheckCA == "" {
		return entry
	}
	return entry + " check-ca=" + escapeSpaces(besideFile(file, spec.CheckCA)) // The last one counts.
}
