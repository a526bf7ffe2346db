// Package overview counts the findings and signatures of all images, for the pages and metrics that cover the whole
// registry. Each node counts for itself, and the results aren't replicated. Start reading at Overview.
package overview
