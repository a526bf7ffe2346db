// Package webhook tests events and their delivery to webhooks.
// It uses the package pier/images/webhook together with the layers above it.
package webhook
