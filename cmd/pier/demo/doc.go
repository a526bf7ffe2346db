// Package demo fills a new cluster with the examples of `pier dev --demo`: images, teams, policies and scan reports.
// Start reading at Demo.Prepare; examples.go lists the content.
//
// Everything is generated and made up, and has "example" in its name. The package is an ordinary client of the
// cluster, so the examples pass the same checks as real content. It connects only to loopback addresses.
package demo
