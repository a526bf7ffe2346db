package fsm

// startAccess makes the first user of a new registry its administrator, and turns on access control. If the access mode
// is no longer AccessNew, startAccess does nothing and returns false.
func (c *change) startAccess(user string) bool {
	if string(c.get(bucketSettings, []byte(SettingAccess))) != AccessNew {
		return false
	}

	c.putGrant(firstGrant(user))
	c.put(bucketSettings, []byte(SettingAccess), []byte(AccessOn))
	return true
}

// firstGrant returns the grant that the first user gets: the admin permission on all repositories.
func firstGrant(subject string) Grant {
	return Grant{Subject: subject, Right: "admin", Pattern: "**"}
}
