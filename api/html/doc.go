// Package html renders the web pages of a registry. The HTML templates, the stylesheet and the script are in the
// binary.
//
// The package knows only the public types of the API, from package client. Its callers decide what a visitor may see,
// and fill in a page's type, see Body. All names, tags, annotations and commands may come from strangers, so the
// templates escape every value. The pages work without the script, and a strict Content-Security-Policy allows nothing
// from other hosts and no inline code.
package html
