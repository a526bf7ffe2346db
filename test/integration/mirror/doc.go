// Package mirror tests pull-through caches and scheduled syncs.
// It uses the package pier/images/mirror together with the layers above it.
package mirror
