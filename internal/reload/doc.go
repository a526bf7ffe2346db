// Package reload picks up changes to a value while the node is running, such as a renewed certificate in a file. If the
// new value is unusable, the error is logged and the previous value stays in use. Start reading at New.
package reload
