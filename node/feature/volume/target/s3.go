package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"

	"piccolo.io/piccolo/topology"
)

const (
	// One part is held in memory, so parts have the smallest size that S3 accepts.
	partSize, maxParts = 5 << 20, 10_000
	maxObjectGiB       = maxParts * partSize >> 30
	// maxResponse limits an XML response. A page of 1,000 keys has about 400 KB.
	maxResponse = 2 << 20
	// maxUploadAge is the age at which an unfinished multipart upload counts as abandoned.
	maxUploadAge = 7 * 24 * time.Hour
)

// bucket is a Target on an S3 server. The S3 libraries hold several copies of each part, or add megabytes to the
// binary, so only the signature comes from one.
type bucket struct {
	retrier
	config Config
	url    *url.URL
	prefix string // empty, or ends in a slash
	client *http.Client
	// versioned is set once a deletion has only hidden its object.
	versioned atomic.Bool
	// spare is the buffer of an upload that has ended.
	spare atomic.Pointer[bytes.Buffer]
}

func newBucket(c Config, u *url.URL) (Target, error) {
	c.Region = cmp.Or(c.Region, "us-east-1")
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Endpoint = cmp.Or(c.Endpoint, "s3."+c.Region+".amazonaws.com")
	if !strings.Contains(c.Endpoint, "://") {
		c.Endpoint = "https://" + c.Endpoint
	}
	b := &bucket{config: c, prefix: strings.Trim(u.Path, "/")}
	endpoint, err := url.Parse(c.Endpoint)
	switch {
	case u.User != nil || !validName(path.Join(u.Host, b.prefix)) || strings.Contains(b.prefix, ".."):
		return nil, topology.Invalidf("invalid target: " +
			"must be s3://BUCKET/PREFIX, with only letters, digits, '.', '_' and '-'; " +
			"the server's address is the endpoint")
	case !validName(c.Region) || strings.Contains(c.Region, "/"):
		return nil, topology.Invalidf("invalid region %.80q", c.Region)
	case err != nil || !validEndpoint(endpoint):
		return nil, topology.Invalidf("invalid endpoint: must be https://HOST[:PORT] or http://HOST[:PORT]")
	case c.AccessKey == "" || c.SecretKey == "":
		return nil, topology.Invalidf("an s3:// target needs an access key and a secret key")
	}
	if b.prefix != "" {
		b.prefix += "/"
	}
	endpoint.Path = path.Join("/", endpoint.Path, u.Host)
	b.url = endpoint
	b.client = &http.Client{
		Transport: &http.Transport{
			Proxy:              http.ProxyFromEnvironment,
			DialContext:        dial,
			TLSClientConfig:    &tls.Config{Time: c.Now},
			DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return b, nil
}

func validEndpoint(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.User == nil
}

// s3Error is an error response. Its text comes from the server, so it is quoted.
type s3Error struct {
	Code, Message string
	status        int
}

func (e *s3Error) Error() string {
	text := fmt.Sprintf("the server returned status %d", e.status)
	if e.Code != "" {
		text += fmt.Sprintf(", %.200q", e.Code+": "+e.Message)
	}
	switch e.Code {
	case "NoSuchBucket":
		return text + ": create the bucket first"
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "AccessDenied":
		return text + ": check the keys, and that they may list, read, write and delete"
	case "RequestTimeTooSkewed":
		return text + ": check the node's clock"
	case "PermanentRedirect", "AuthorizationHeaderMalformed":
		return text + ": check the region and the endpoint"
	}
	return text
}

func (e *s3Error) Is(err error) bool {
	switch err {
	case fs.ErrNotExist:
		return e.Code == "NoSuchKey"
	case ErrFull:
		return e.status == http.StatusInsufficientStorage || e.Code == "QuotaExceeded"
	}
	return false
}

func (e *s3Error) refuses() bool {
	switch e.status {
	case http.StatusUnauthorized, http.StatusPaymentRequired, http.StatusForbidden, http.StatusTooManyRequests:
		return true
	}
	return false
}

// classified marks the error as temporary if it is.
func (e *s3Error) classified() error {
	switch {
	case e.status == http.StatusNotImplemented, e.status == http.StatusInsufficientStorage:
	case e.status >= 500, e.status == http.StatusTooManyRequests, e.status == http.StatusRequestTimeout,
		e.Code == "RequestTimeout", e.Code == "InternalError", e.Code == "SlowDown", e.Code == "ServiceUnavailable":
		return temporary{e}
	}
	return e
}

// send sends one request about an object, or about the bucket if name is empty. byteRange is the value of the
// header Range, or empty.
func (b *bucket) send(
	ctx context.Context, method, name string, query url.Values, body []byte, byteRange string,
) (*http.Response, error) {
	u := *b.url
	u.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20")
	if name != "" {
		u.Path += "/" + b.prefix + name
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if byteRange != "" {
		req.Header.Set("Range", byteRange)
	}
	if method == http.MethodPut { // a bucket with Object Lock requires a checksum, and every server knows this one
		sum := md5.Sum(body)
		req.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	sum := sha256.Sum256(body)
	signer := sigv4.New(func(o *v4.SignerOptions) {
		o.DisableDoublePathEscape = true
		o.AddPayloadHashHeader = true
		o.HeaderRules = allHeaders{}
	})
	if err := signer.SignRequest(&sigv4.SignRequestInput{
		Request: req, PayloadHash: sum[:], Service: "s3", Region: b.config.Region, Time: b.config.Now(),
		Credentials: credentials.Credentials{AccessKeyID: b.config.AccessKey, SecretAccessKey: b.config.SecretKey},
	}); err != nil {
		return nil, err
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return nil, temporary{err}
	}
	if resp.StatusCode/100 != 2 {
		failure := &s3Error{status: resp.StatusCode}
		_ = decode(resp, failure) // a proxy's error is not XML
		return nil, failure.classified()
	}
	return resp, nil
}

// allHeaders includes the checksum and the range in the signature, as Amazon's own clients do.
type allHeaders struct{}

func (allHeaders) IsSigned(string) bool { return true }

// decode closes a response, and parses it unless into is nil. An *http.Header receives the header instead.
func decode(resp *http.Response, into any) error {
	defer resp.Body.Close()
	if header, ok := into.(*http.Header); ok {
		*header = resp.Header
		return nil
	} else if into == nil {
		return nil
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return temporary{err}
	}
	if err := xml.Unmarshal(text, into); err != nil {
		return fmt.Errorf("invalid response (%.100q): check that the endpoint is an S3 server", err)
	}
	return nil
}

// callOnce sends a request and decodes its response.
func (b *bucket) callOnce(ctx context.Context, method, name string, query url.Values, body []byte, into any) error {
	resp, err := b.send(ctx, method, name, query, body, "")
	if err != nil {
		return err
	}
	return decode(resp, into)
}

// call is like callOnce, and retries after temporary failures.
func (b *bucket) call(ctx context.Context, method, name string, query url.Values, body []byte, into any) error {
	return b.retry(ctx, func() error { return b.callOnce(ctx, method, name, query, body, into) })
}

// BuffersUploads reports whether each upload to a target takes several megabytes of memory.
func BuffersUploads(t Target) bool {
	_, isS3 := t.(*bucket)
	return isS3
}

// readPart reads until part has partSize bytes or r ends. Unlike io.ReadFull, it reports a truncated source as an
// error.
func (b *bucket) readPart(part *bytes.Buffer, r io.Reader) (last bool, _ error) {
	const small = 64 << 10
	part.Reset()
	if n, err := part.ReadFrom(io.LimitReader(r, small)); n < small || err != nil { // it needs no large buffer
		return true, err
	}
	if part.Cap() < partSize {
		large := cmp.Or(b.spare.Swap(nil), new(bytes.Buffer))
		large.Reset()
		large.Grow(partSize + bytes.MinRead)
		large.Write(part.Bytes())
		*part = *large
	}
	_, err := part.ReadFrom(io.LimitReader(r, partSize-small))
	return part.Len() < partSize, err
}

func (b *bucket) Put(ctx context.Context, name string, r io.Reader) error {
	if err := checkName(name); err != nil {
		return err
	}
	var part bytes.Buffer
	last, err := b.readPart(&part, r)
	if err == nil && last {
		err = b.call(ctx, http.MethodPut, name, nil, part.Bytes(), nil)
	} else if err == nil {
		err = b.putParts(ctx, name, &part, r)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	if part.Cap() >= partSize {
		b.spare.Store(&part)
	}
	return nil
}

// putParts uploads part and then the rest of r.
func (b *bucket) putParts(ctx context.Context, name string, part *bytes.Buffer, r io.Reader) (err error) {
	b.abortAbandoned(ctx, name)
	var upload struct {
		ID string `xml:"UploadId"`
	}
	if err := b.call(ctx, http.MethodPost, name, url.Values{"uploads": {""}}, nil, &upload); err != nil {
		return err
	}
	id := url.Values{"uploadId": {upload.ID}}
	defer func() {
		if err != nil { // the server would keep the parts, and charge for them
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dialTimeout)
			defer cancel()
			_ = b.call(ctx, http.MethodDelete, name, id, nil, nil)
		}
	}()

	type uploaded struct {
		PartNumber int
		ETag       string
	}
	var list struct {
		XMLName xml.Name `xml:"CompleteMultipartUpload"`
		Part    []uploaded
	}
	for n := 1; part.Len() > 0; n++ {
		if n > maxParts {
			return fmt.Errorf("too large for an S3 target: the limit is %d GiB", maxObjectGiB)
		}
		var header http.Header
		partQuery := url.Values{"uploadId": {upload.ID}, "partNumber": {strconv.Itoa(n)}}
		if err := b.call(ctx, http.MethodPut, name, partQuery, part.Bytes(), &header); err != nil {
			return err
		}
		list.Part = append(list.Part, uploaded{n, fmt.Sprintf("%.128s", header.Get("ETag"))})
		if _, err := b.readPart(part, r); err != nil {
			return err
		}
	}

	body, err := xml.Marshal(list)
	if err != nil {
		return err
	}
	return b.retry(ctx, func() error {
		result := &s3Error{status: http.StatusOK} // this request reports some failures with status 200
		if err := b.callOnce(ctx, http.MethodPost, name, id, body, result); err != nil || result.Code == "" {
			return err
		}
		return result.classified()
	})
}

// abortAbandoned deletes the parts that dead uploaders have left in the top-level directory of name. Other directories
// may belong to other programs. It ignores errors, because the keys need not have this permission.
func (b *bucket) abortAbandoned(ctx context.Context, name string) {
	top, _, _ := strings.Cut(name, "/")
	prefix := b.prefix + top + "/"
	var list struct {
		Upload []struct {
			Key       string
			ID        string `xml:"UploadId"`
			Initiated time.Time
		}
	}
	err := b.callOnce(ctx, http.MethodGet, "", url.Values{"uploads": {""}, "prefix": {prefix}}, nil, &list)
	for _, u := range list.Upload {
		old := !u.Initiated.IsZero() && b.config.Now().Sub(u.Initiated) > maxUploadAge
		valid := u.ID != "" && strings.HasPrefix(u.Key, prefix) && validName(u.Key)
		if err == nil && old && valid {
			err = b.callOnce(ctx, http.MethodDelete, u.Key[len(b.prefix):], url.Values{"uploadId": {u.ID}}, nil, nil)
		}
	}
}

func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.GetRange(ctx, name, 0, toEnd)
}

func (b *bucket) GetRange(ctx context.Context, name string, start, length int64) (io.ReadCloser, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	r, err := startDownload(start, func(offset int64) (io.ReadCloser, error) {
		var byteRange string
		if length != toEnd {
			byteRange = fmt.Sprintf("bytes=%d-%d", offset, start+length-1)
		} else if offset > 0 {
			byteRange = fmt.Sprintf("bytes=%d-", offset)
		}
		var resp *http.Response
		if err := b.retry(ctx, func() (err error) {
			resp, err = b.send(ctx, http.MethodGet, name, nil, nil, byteRange)
			return err
		}); err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		if offset > 0 && resp.StatusCode != http.StatusPartialContent {
			resp.Body.Close()
			return nil, fmt.Errorf("read %s: the server cannot resume a download, or send a part of an object", name)
		}
		return resp.Body, nil
	})
	if err != nil {
		return nil, err
	}
	return Limit(r, length), nil
}

func (b *bucket) List(ctx context.Context, dir string) ([]Object, error) {
	if dir != "" {
		if err := checkName(dir); err != nil {
			return nil, err
		}
		dir += "/"
	}
	var out []Object
	query := url.Values{"list-type": {"2"}, "prefix": {b.prefix + dir}}
	for seen := 0; seen <= maxObjects; {
		var page struct {
			XMLName               xml.Name `xml:"ListBucketResult"`
			NextContinuationToken string
			IsTruncated           bool
			Contents              []struct {
				Key  string
				Size int64
			}
		}
		if err := b.call(ctx, http.MethodGet, "", query, nil, &page); err != nil {
			return nil, fmt.Errorf("list %s: %w", b.prefix+dir, err)
		}
		for _, c := range page.Contents {
			if name, ok := strings.CutPrefix(c.Key, b.prefix); ok && strings.HasPrefix(name, dir) && validName(name) {
				out = append(out, Object{name, c.Size})
			}
		}
		if !page.IsTruncated {
			return sorted(out), nil
		}
		seen += max(len(page.Contents), 100) // empty pages must end too
		query.Set("continuation-token", page.NextContinuationToken)
	}
	return nil, fmt.Errorf("list %s: %w", b.prefix+dir, errTooMany)
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	var header http.Header
	if err := b.call(ctx, http.MethodDelete, name, nil, nil, &header); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	// With suspended versioning, the marker has the version "null" and replaces the object.
	b.versioned.Store(header.Get("X-Amz-Delete-Marker") == "true" && header.Get("X-Amz-Version-Id") != "null")
	return nil
}

// Warning reports versioning. Delete leaves old versions alone, because they may be meant to survive a stolen key.
func (b *bucket) Warning(context.Context) string {
	if !b.versioned.Load() {
		return ""
	}
	return "the bucket keeps the versions of deleted files, so expired backups still take up space: " +
		"give it a lifecycle rule that deletes noncurrent versions and expired delete markers, unless it has one"
}

func (b *bucket) Close() error {
	b.client.CloseIdleConnections()
	return nil
}
