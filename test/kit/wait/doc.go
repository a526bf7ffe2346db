// Package wait lets tests wait for conditions without a notification. It checks a condition repeatedly, and gives up
// after a limit that should be long enough for a busy machine. It measures nothing, and knows nothing of Pier.
package wait
