package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) ask() *cobra.Command {
	var opts nodesOptions
	cmd := &cobra.Command{
		Use:   "ask QUERY",
		Short: "Count nodes or aggregate their attributes",
		Long: `Aggregate the node attributes that "tapestry nodes" lists. A query has the form:

  FUNCTION(ATTRIBUTE) [by ATTRIBUTE] [where CONDITION]

The functions are count, sum, min, max and mean. Nodes that lack the attribute are skipped. A
condition can use and, or, not, ==, !=, <, >, in, contains, startsWith and matches (see
https://expr-lang.org).`,
		Example: `  tapestry ask 'count()'
  tapestry ask 'count() by version'
  tapestry ask 'mean(load) by zone where version == "1.2" and load > 0'`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			query, err := parseQuery(args[0])
			if err != nil {
				return config.Usage(err)
			}
			return opts.run(cmd, c, func(nodes []tapestry.NodeInfo) error {
				results, err := query.evaluate(nodes)
				if err != nil {
					return config.Usage(err)
				}
				if name := query.unknownAttribute(nodes); name != "" {
					fmt.Fprintf(c.Err, "note: no node has the attribute %s; if it is a string, quote it: \"%s\"\n", name, name)
				}
				return c.Print(results, func(w io.Writer) { resultsTable(w, query, results) })
			})
		},
	}
	opts.flags(cmd)
	return cmd
}

// query is the parsed argument of the ask command.
type query struct {
	function           string
	attribute, groupBy string     // attribute to aggregate and to group by; "" if omitted
	where              *condition // filter; nil matches all nodes
	filterAttributes   []string   // attributes that the filter refers to
}

// queryResult is the aggregate of one group of nodes.
type queryResult struct {
	Group string  `json:"group"` // value of the "by" attribute; "" without "by"
	Value float64 `json:"value"`
	Nodes int     `json:"nodes"`
}

var queryPattern = regexp.MustCompile(`^\s*(\w+)\s*\(\s*(\w*)\s*\)(?:\s+by\s+(\w+))?(?:\s+where\s+(.+?))?\s*$`)

// functions maps the name of each aggregate function to its implementation.
var functions = map[string]func(aggregate.Numbers) float64{
	"count": func(n aggregate.Numbers) float64 { return float64(n.Count) },
	"sum":   func(n aggregate.Numbers) float64 { return n.Sum },
	"min":   func(n aggregate.Numbers) float64 { return n.Min },
	"max":   func(n aggregate.Numbers) float64 { return n.Max },
	"mean":  aggregate.Numbers.Mean,
}

func parseQuery(text string) (q query, err error) {
	m := queryPattern.FindStringSubmatch(text)
	if m == nil {
		return q, fmt.Errorf("%q: want FUNCTION(ATTRIBUTE) by ATTRIBUTE where CONDITION, such as 'mean(load) by zone'", text)
	}
	q = query{function: m[1], attribute: m[2], groupBy: m[3]}
	switch names := slices.Sorted(maps.Keys(functions)); {
	case functions[q.function] == nil:
		return q, fmt.Errorf("unknown function %q: want one of %s", q.function, strings.Join(names, ", "))
	case q.attribute == "" && q.function != "count":
		return q, fmt.Errorf("%s(): missing attribute", q.function)
	case m[4] == "":
		return q, nil
	}
	if q.where, q.filterAttributes, err = parseCondition(m[4]); err != nil {
		return q, fmt.Errorf("where %s: %w", m[4], err)
	}
	return q, nil
}

// unknownAttribute returns an attribute that the query refers to but no node has, or "". The usual
// causes are a typo or an unquoted string.
func (q query) unknownAttribute(nodes []tapestry.NodeInfo) string {
	for _, name := range append([]string{q.attribute, q.groupBy}, q.filterAttributes...) {
		if name != "" && !slices.ContainsFunc(nodes, func(n tapestry.NodeInfo) bool { return n.Attributes[name] != "" }) {
			return name
		}
	}
	return ""
}

// number parses an attribute value as a number. It returns NaN for non-numeric values, so that they
// are neither equal to, less than nor greater than any number.
func number(x any) float64 {
	text, _ := x.(string)
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return n
	}
	return math.NaN()
}

// evaluate returns one result per group, sorted by group name.
func (q query) evaluate(nodes []tapestry.NodeInfo) ([]queryResult, error) {
	groups := aggregate.Groups{}
	if q.groupBy == "" {
		groups[""] = aggregate.Numbers{}
	}
	for _, n := range nodes {
		match, err := q.matches(n)
		if err != nil {
			return nil, err
		}
		x := number(n.Attributes[q.attribute])
		if q.function == "count" {
			x = 0
		}
		if !match || math.IsNaN(x) {
			continue
		}
		if groups, err = groups.Merge(aggregate.Groups{n.Attributes[q.groupBy]: aggregate.Number(x)}); err != nil {
			return nil, err
		}
	}
	results := []queryResult{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		results = append(results, queryResult{name, functions[q.function](groups[name]), groups[name].Count})
	}
	return results, nil
}

// matches reports whether the node has the aggregated attribute and passes the filter.
func (q query) matches(n tapestry.NodeInfo) (bool, error) {
	if q.attribute != "" && n.Attributes[q.attribute] == "" {
		return false, nil
	}
	if q.where == nil {
		return true, nil
	}
	match, err := q.where.matches(n.Attributes)
	if err != nil {
		return false, errors.New("where: " + strings.ReplaceAll(err.Error(), "\n", " "))
	}
	return match, nil
}

func resultsTable(w io.Writer, q query, results []queryResult) {
	if q.groupBy == "" {
		if a := results[0]; a.Nodes == 0 && q.function != "count" && q.function != "sum" {
			termui.Row(w, "no node")
		} else {
			termui.Row(w, formatNumber(a.Value))
		}
		return
	}
	termui.Row(w, strings.ToUpper(q.groupBy), strings.ToUpper(q.function), "NODES")
	for _, a := range results {
		termui.Row(w, cmp.Or(a.Group, "-"), formatNumber(a.Value), a.Nodes)
	}
}

// formatNumber formats x with at most three decimals.
func formatNumber(x float64) string { return strconv.FormatFloat(math.Round(x*1000)/1000, 'f', -1, 64) }
