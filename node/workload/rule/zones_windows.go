package rule

import _ "time/tzdata" // Windows has no IANA time zone database
