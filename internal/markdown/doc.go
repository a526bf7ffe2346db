// Package markdown renders untrusted Markdown, such as READMEs, for the web UI. Start reading at Render.
//
// The output has no raw HTML, loads no resources, and links only to web addresses, mail addresses and its own headings.
package markdown
