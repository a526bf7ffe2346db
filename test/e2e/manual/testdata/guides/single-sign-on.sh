machine ldap.example.org
certificate client-ca
node --tls-client-ca /run/client-ca.crt
user root
user alice
certificate ldap.example.org
cp /run/ldap.example.org.crt ldap-ca.crt
echo "$PASSWORD" >bind.txt
mkdir /var/lib/ldap
cat >slapd.conf <<END
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
moduleload /usr/lib/ldap/back_mdb
moduleload /usr/lib/ldap/memberof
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
memberOf: cn=devs,ou=groups,dc=example,dc=org
userPassword: $PASSWORD
END
start slapd ip netns exec ldap.example.org slapd -d 0 -f slapd.conf -h ldaps:///
await bash -c ': </dev/tcp/ldap.example.org/636'
#> before pier access provider test
keys "$PASSWORD"
#> before pier auth login registry.lan:5000 -u carol
unset PIER_DATA_DIR
keys "$PASSWORD"
#> after pier auth whoami
export PIER_DATA_DIR=/var/lib/pier
#> before pier auth login registry.lan:5000 --client-cert
unset PIER_DATA_DIR
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=alice \
  -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth \
  -CA /run/client-ca.crt -CAkey /run/client-ca.key -out alice.crt -keyout alice.key
