// Package termui writes the output of the tapestry command, for terminals and for scripts.
//
// UI.Print writes a result as JSON or as a table built with Row. On a terminal, long text is
// wrapped to the window's width. Control characters are always escaped, because file names and
// messages come from untrusted sources. Bar shows progress, and WrapHelp formats the help texts.
package termui
