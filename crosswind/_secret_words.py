"""The words that name a secret, as parts of regular expressions. The reports and the proxies share them."""

# Whatever follows such a name is a secret, in any text.
CERTAIN = (
    r"pass(?:word|wd|phrase|code)|(?:require|_|\b)pass(?![a-z])|_pwd|secret|masterauth"
    r"|(?:api|access|private|signing|encryption|master|licen[cs]e|activation)[-_ ]?key"
)
# These words also name evidence: a fencing token, a session of ZooKeeper, a key or a role called auth.
AMBIGUOUS = r"token|credential|signature|(?:_|\b)auth\b|session_?id"
# These are too common in prose. They count only in the name of a field, such as a column or an XML element.
OF_FIELDS = (
    r"pwd|crypt(?!o)|csrf|verifier"
    r"|(?<![a-z])(?:authorization|cookies?|digest|hash(?:ed)?|salt|nonce|pw|[th]?otp|pin|cvv|cvc|sid|ssn)(?![a-z])"
    r"|(?:recovery|backup|reset|verification|confirmation|login|invite|auth|access|security)[-_]?(?:code|key)"
    r"|(?:session|app|client|consumer|transaction|ssh|hmac|jwt|webhook)[-_]?key|session(?:_data)?$|card_?number"
)
# The keys and the values of such a table are secret, whatever their columns are called.
OF_TABLES = r"(?<!as)(?<!pos)sess(?:ion|\b)|token|secret|credential|passw|api_?key|otp(?![a-rt-z])"
# In the path of a URL, the part after such a word may be a secret. The names of findings depend on these words.
OF_PATHS = r"token|secret|passw|key|session|reset|hook"
