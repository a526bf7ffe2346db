// Package admin answers the admin API below /api/v1, with one file for each noun.
//
// Package client declares each call once: its path, its right, its request and answer, and its target in the audit
// log. Here a call is one function in the file of its noun, and one line in that file's routes. The caller of a change
// is authorized by the latest state before the function runs.
package admin
