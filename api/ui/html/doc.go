// Package html renders the registry's web pages. The templates, the stylesheet, the script and the translations are
// embedded in the binary.
//
// The package knows only the public API types from package client. Its caller decides what a visitor may see, and fills
// in one of the types that implement Body. Start reading at Renderer.Render in render.go, and then see pages.go for the
// main page types. Templates refer to fields and methods by name, so the compiler doesn't check those uses.
//
// Names, tags, annotations and build commands are untrusted input, so the templates escape every value. The pages work
// without JavaScript, and a strict Content-Security-Policy forbids inline code and resources from other hosts.
package html
