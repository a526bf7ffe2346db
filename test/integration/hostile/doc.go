// Package hostile measures what a node reads for images that were built to be costly. It has a test binary of its own,
// because its meters count the reads of the whole process. They need Linux.
package hostile
