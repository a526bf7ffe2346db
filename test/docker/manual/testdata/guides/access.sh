machine ldap.example.org
node
engine
mkdir /etc/registry
htpasswd >/etc/registry/htpasswd
#> before pier user add root
keys "$PASSWORD" "$PASSWORD"
#> before pier user add alice
keys "$PASSWORD" "$PASSWORD"
#> after pier user rm alice
user alice --group dev
#> before pier login
unset PIER_DATA_DIR
keys "$PASSWORD"
#> after pier token rm
export PIER_DATA_DIR=/var/lib/pier
#> before pier provider add ldap
certificate ldap.example.org
cp /run/ldap.example.org.crt ldap-ca.crt
echo "$PASSWORD" >bind.txt
mkdir /var/lib/ldap
cat >slapd.conf <<END
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
moduleload /usr/lib/ldap/back_mdb
TLSCertificateFile /run/ldap.example.org.crt
TLSCertificateKeyFile /run/ldap.example.org.key
database mdb
suffix dc=example,dc=org
directory /var/lib/ldap
rootdn cn=pier,ou=services,dc=example,dc=org
rootpw "$PASSWORD"
END
slapadd -f slapd.conf <<END
dn: dc=example,dc=org
objectClass: domain

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit

dn: uid=carol,ou=people,dc=example,dc=org
objectClass: person
objectClass: uidObject
cn: Carol
sn: Carol
userPassword: $PASSWORD
END
start slapd ip netns exec ldap.example.org slapd -d 0 -f slapd.conf -h ldaps:///
await bash -c ': </dev/tcp/ldap.example.org/636'
#> before pier provider test
keys "$PASSWORD"
