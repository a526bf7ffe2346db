// Package timing collects durations: the latest few for decisions (Window), all of them for the metrics (Histogram),
// and those of one request for the log (Phases).
package timing
