package ui

import (
	"net/http"
	"slices"
)

// router is an http.ServeMux that remembers its patterns.
type router struct {
	http.ServeMux
	patterns []string
}

// Handle registers the handler for a pattern.
func (r *router) Handle(pattern string, handler http.Handler) {
	r.patterns = append(r.patterns, pattern)
	r.ServeMux.Handle(pattern, handler)
}

// Routes returns the patterns of all assets, pages and forms, such as "GET /-/access/{subject}".
func (p *UI) Routes() []string { return slices.Clone(p.mux.patterns) }
