package archtest

// Rule is a project convention that can be checked automatically.
type Rule struct {
	Name  string
	check func(*Tree) []Finding
}

// Rules returns all rules. Any finding of a rule fails TestModule.
func Rules() []Rule {
	return []Rule{
		{"imports", imports},
		{"siblings", siblings},
		{"command-packages", commandPackages},
		{"purity", purity},
		{"map-order", mapOrder},
		{"remove-all", removals.check},
		{"dials", dials.check},
		{"hosts", hosts.check},
		{"package-doc", packageDocs},
		{"exported-doc", exportedDocs},
		{"comment-name", namedComments},
		{"size", sizes},
		{"methods", methodCounts},
		{"conditions", conditions},
		{"naming", naming},
		{"errors", errorTexts},
		{"tests", tests},
		{"fuzz", fuzzed},
		{"unfinished", unfinished},
		{"citations", citations},
		{"width", width},
		{"go.mod", goMod},
	}
}

// Check runs the rule over t.
func (r Rule) Check(t *Tree) []Finding {
	found := r.check(t)
	for i := range found {
		found[i].Rule = r.Name
	}
	return sorted(found)
}
