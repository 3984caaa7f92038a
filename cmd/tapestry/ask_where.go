//go:build !slim

package main

import (
	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/vm"
)

// condition is the compiled "where" clause of a query. The expr library uses reflection, which
// makes the linker keep every exported method and grows the binary by a fifth, so the slim build
// does not support conditions.
type condition struct{ program *vm.Program }

// parseCondition compiles a condition and returns it with the attribute names that it refers to.
func parseCondition(text string) (*condition, []string, error) {
	var names attributeNames
	program, err := expr.Compile(text, expr.AsBool(), expr.Env(map[string]any{}), expr.AllowUndefinedVariables(), expr.Patch(&names), expr.Patch(numericCoercion{}),
		expr.Function("number", func(x ...any) (any, error) { return number(x[0]), nil }, new(func(any) float64)))
	return &condition{program}, names, err
}

// matches reports whether the condition is true for a node with these attributes.
func (c *condition) matches(attributes map[string]string) (bool, error) {
	env := make(map[string]any, len(attributes))
	for name, value := range attributes {
		env[name] = value
	}
	yes, err := expr.Run(c.program, env)
	if err != nil {
		return false, err
	}
	return yes.(bool), nil
}

// attributeNames is an ast.Visitor that collects the identifiers in an expression.
type attributeNames []string

// Visit implements ast.Visitor.
func (a *attributeNames) Visit(node *ast.Node) {
	if name, ok := (*node).(*ast.IdentifierNode); ok && name.Value != "number" {
		*a = append(*a, name.Value)
	}
}

// numericCoercion is an ast.Visitor that converts an attribute to a number where it is compared
// with a numeric literal. Attributes otherwise remain strings, so that version == "1.20" does not
// match "1.2".
type numericCoercion struct{}

// Visit implements ast.Visitor.
func (numericCoercion) Visit(node *ast.Node) {
	b, ok := (*node).(*ast.BinaryNode)
	if !ok {
		return
	}
	for _, pair := range [][2]*ast.Node{{&b.Left, &b.Right}, {&b.Right, &b.Left}} {
		switch (*pair[1]).(type) {
		case *ast.IntegerNode, *ast.FloatNode, *ast.UnaryNode:
			if _, attribute := (*pair[0]).(*ast.IdentifierNode); attribute {
				ast.Patch(pair[0], &ast.CallNode{Callee: &ast.IdentifierNode{Value: "number"}, Arguments: []ast.Node{*pair[0]}})
			}
		}
	}
}
