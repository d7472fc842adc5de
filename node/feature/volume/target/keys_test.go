package target

import (
	"fmt"
	"strings"
	"testing"
)

func TestKeysAreReadFromCommonFormats(t *testing.T) {
	const secret = "s/+#;="
	const ini = "aws_access_key_id = ID\naws_secret_access_key = KEY\n"
	const other = "aws_access_key_id=x\naws_secret_access_key=y\naws_session_token=z\nregion=r\n"
	for _, tc := range []struct{ text, profile, region, refusal string }{
		{text: "# aws_access_key_id=old\n[backup]\n" + ini, profile: "unrelated"},
		{text: "aws_access_key_id =\u00a0ID\u200b ; mine\r\naws_secret_access_key = 'KEY' # 2026\r\nregion=eu-west-1", region: "eu-west-1"},
		{text: "[work]\n" + other + "[default]\n" + ini},
		{text: "[default]\n" + other + "[profile pi]\n" + ini, profile: "pi"},
		{text: "export AWS_ACCESS_KEY_ID=\"ID\"\nexport AWS_SECRET_ACCESS_KEY=KEY\nexport AWS_DEFAULT_REGION=auto", region: "auto"},
		{text: "SET AWS_ACCESS_KEY_ID=ID\n$Env:AWS_SECRET_ACCESS_KEY=“KEY”"},
		{text: "AWSAccessKeyId=ID\nAWSSecretKey=KEY"},
		{text: "\ufeffAccess key ID,Secret access key\r\nID,KEY\r\n"},
		{text: "User name;Password;Access key ID;Secret access key\npi;;ID;\"KEY\"\n;;;\n"},
		{text: `{"AccessKey": {"UserName": "pi", "AccessKeyId": "ID", "SecretAccessKey": "KEY"}}`},
		{text: `{"Version": 1, "AccessKeyId": "ID", "SecretAccessKey": "KEY"}`},
		{text: "AccessKey:\n  AccessKeyId: ID\n  SecretAccessKey: KEY\n"},
		{text: "[a]\n" + ini + "[b]\n" + ini, refusal: `["a" "b"]: set AWS_PROFILE`},
		{text: "Access key ID,Secret access key\nID,KEY\nx,y\n", refusal: "several keys"},
		{text: ini + "aws_session_token=KEY", refusal: "session token"},
		{text: `{"Credentials": {"AccessKeyId": "ID", "SecretAccessKey": "KEY", "SessionToken": "x"}}`, refusal: "session token"},
		{text: "[a]\naws_access_key_id=ID\n[b]\naws_secret_access_key=KEY", refusal: "must have the lines"},
		{text: "AWSAccessKeyId=\x1b[32mID\nAWSSecretKey=KEY", refusal: "control character"},
		{text: "ID:KEY", refusal: "must have the lines"},
	} {
		var c Config
		err := c.ReadKeys(strings.NewReplacer("_KEY", "_KEY", "KEY", secret).Replace(tc.text), tc.profile)
		if tc.refusal != "" {
			if wantError(t, err, tc.refusal); strings.Contains(fmt.Sprint(err), secret) {
				t.Errorf("the error shows the key: %v", err)
			}
		} else if err != nil || c.AccessKey != "ID" || c.SecretKey != secret || c.Region != tc.region {
			t.Errorf("%q: got %+v, %v", tc.text, c, err)
		}
	}
}
