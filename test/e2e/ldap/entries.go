package ldap

import (
	"strings"

	"github.com/go-ldap/ldap/v3"
)

// Add creates a directory entry. Each part is either an object class or an attribute in the form NAME=VALUE.
func (s *Server) Add(dn string, parts ...string) {
	s.t.Helper()

	attributes := map[string][]string{}
	for _, part := range parts {
		name, value, isAttribute := strings.Cut(part, "=")
		if !isAttribute {
			name, value = "objectClass", part
		}
		attributes[name] = append(attributes[name], value)
	}

	request := ldap.NewAddRequest(dn, nil)
	for name, values := range attributes {
		request.Attribute(name, values)
	}
	s.Do(func(conn *ldap.Conn) error { return conn.Add(request) })
}

// Person creates a user below People, and returns its DN. Additional attributes have the form NAME=VALUE.
func (s *Server) Person(uid, password string, attributes ...string) string {
	s.t.Helper()

	dn := "uid=" + uid + "," + People
	parts := []string{"inetOrgPerson", "cn=" + uid, "sn=" + uid, "userPassword=" + password}
	s.Add(dn, append(parts, attributes...)...)
	return dn
}

// Group creates a group below Groups, and returns its DN. The members are given by their DNs.
func (s *Server) Group(cn string, members ...string) string {
	s.t.Helper()

	parts := []string{"groupOfNames"}
	for _, member := range members {
		parts = append(parts, "member="+member)
	}

	dn := "cn=" + cn + "," + Groups
	s.Add(dn, parts...)
	return dn
}

// Set replaces the values of an entry's attribute. Pass no values to remove the attribute.
func (s *Server) Set(dn, name string, values ...string) {
	s.t.Helper()

	request := ldap.NewModifyRequest(dn, nil)
	request.Replace(name, values)
	s.Do(func(conn *ldap.Conn) error { return conn.Modify(request) })
}

// Remove deletes a directory entry.
func (s *Server) Remove(dn string) {
	s.t.Helper()
	s.Do(func(conn *ldap.Conn) error { return conn.Del(ldap.NewDelRequest(dn, nil)) })
}
