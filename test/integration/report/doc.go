// Package report tests how stored vulnerability reports are combined and searched.
// It uses the package pier/images/report together with the layers above it.
package report
