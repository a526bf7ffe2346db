// Package ui serves the registry's web pages and handles their forms. It decides what a visitor sees, and package html
// renders it.
//
// A page shows only what the API would show to the same caller. Forms change the registry only through
// admin.CallFromPage, so they get the same permission checks and audit log entries as the admin API.
//
// Start reading at UI.page in ui.go and UI.form in forms.go, which wrap the handlers of pages and forms. Each group of
// pages has its own file, with a route method that lists its paths. A handler only returns its error, and
// showFormAgain in refusal.go shows that error in the form.
package ui
