package ui

import (
	"net/http"

	"pier/api/admin"
	"pier/api/client"
	"pier/api/html"
	"pier/api/httpauth"
)

// inventoryPage shows everything that confers trust.
type inventoryPage struct{ *UI }

func (p inventoryPage) route() {
	p.mux.Handle("GET /-/inventory", p.page(needs(httpauth.Admin), p.list))
}

func (p inventoryPage) list(r *http.Request, s *httpauth.Session) (html.Body, error) {
	inventory, err := admin.CallFromPage(p.admin, s.Request, r, client.GetInventory, client.None{})
	return html.NewInventory(inventory), err
}
