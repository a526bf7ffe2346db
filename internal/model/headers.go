package model

// HeaderPushed is a header of a manifest's PUT. It has the time, as in RFC 3339, at which the tag was pushed to the
// registry that it comes from. Policies go by that time. See fsm.PutManifest for its limits.
const HeaderPushed = "Pier-Pushed"
