// Package transfer tests imports and exports.
// It uses the package pier/images/transfer together with the layers above it.
package transfer
