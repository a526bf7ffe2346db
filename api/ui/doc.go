// Package ui serves the web pages and their forms. It decides what a visitor sees, and package html renders it.
//
// A page shows only what the API would allow its visitor. Forms change the registry only through admin.CallFromPage, so
// they have the permissions and audit lines of the admin API. Each group of pages lists its paths in its own file.
package ui
