import java.net.URI;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.time.Clock;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import javax.security.auth.callback.Callback;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerExtensionsValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredJws;
import software.amazon.awssdk.auth.credentials.AwsSessionCredentials;
import software.amazon.awssdk.auth.signer.Aws4Signer;
import software.amazon.awssdk.auth.signer.params.Aws4PresignerParams;
import software.amazon.awssdk.http.SdkHttpFullRequest;
import software.amazon.awssdk.http.SdkHttpMethod;
import software.amazon.awssdk.regions.Region;
import software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler;

/**
 * Lets a broker validate tokens like the managed services. The subject `pooled` needs Confluent Cloud's SASL extensions. An IAM token must
 * equal the URL that AWS's SDK signs with the credentials in the system properties.
 */
public class TokenValidator implements AuthenticateCallbackHandler {
    private static final String REGION = System.getProperty("aws.region");
    private static final String HOST = "kafka." + REGION + ".amazonaws.com";

    /** The broker starts only if this class accepts a token of AWS's own library. */
    @Override
    public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {
        var library = new IAMOAuthBearerLoginCallbackHandler();
        library.configure(configs, mechanism, List.of());
        var callback = new OAuthBearerTokenCallback();
        try {
            library.handle(new Callback[] {callback});
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
        if (iam(callback.token().value()) == null) {
            throw new IllegalStateException("the token of aws-msk-iam-auth is rejected");
        }
    }

    @Override
    public void handle(Callback[] callbacks) {
        for (Callback callback : callbacks) {
            if (callback instanceof OAuthBearerValidatorCallback validator) {
                String text = validator.tokenValue();
                OAuthBearerToken token = text.contains(".") ? jwt(text) : iam(text);
                if (token != null && token.lifetimeMs() > System.currentTimeMillis()) {
                    validator.token(token);
                } else {
                    validator.error("invalid_token", null, null);
                }
            } else if (callback instanceof OAuthBearerExtensionsValidatorCallback validator) {
                var required = Map.of("logicalCluster", "lkc-1", "identityPoolId", "pool-2");
                if (validator.token().principalName().equals("pooled") && !validator.inputExtensions().map().equals(required)) {
                    validator.error("logicalCluster", "is missing or wrong");
                }
            }
        }
    }

    /** The test's issuer does not sign: librdkafka requires a third part, and Kafka's parser forbids it. */
    private static OAuthBearerToken jwt(String text) {
        return new OAuthBearerUnsecuredJws(text.substring(0, text.lastIndexOf('.') + 1), "sub", "scope");
    }

    private static OAuthBearerToken iam(String text) {
        URI url = URI.create(new String(Base64.getUrlDecoder().decode(text), StandardCharsets.UTF_8));
        Map<String, String> query = query(url);
        Instant signed = Instant.from(DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmssX").parse(query.get("X-Amz-Date")));
        Instant expiry = signed.plusSeconds(Long.parseLong(query.get("X-Amz-Expires")));
        var request = SdkHttpFullRequest.builder().method(SdkHttpMethod.GET).protocol("https").host(HOST).encodedPath("/")
            .appendRawQueryParameter("Action", "kafka-cluster:Connect").build();
        var credentials = AwsSessionCredentials.create(
            System.getProperty("aws.accessKeyId"), System.getProperty("aws.secretAccessKey"), System.getProperty("aws.sessionToken"));
        var parameters = Aws4PresignerParams.builder().awsCredentials(credentials).signingName("kafka-cluster")
            .signingRegion(Region.of(REGION)).signingClockOverride(Clock.fixed(signed, ZoneOffset.UTC)).expirationTime(expiry).build();
        boolean isValid = query.remove("User-Agent") != null && url.getHost().equals(HOST)
            && query.equals(query(Aws4Signer.create().presign(request, parameters).getUri()));
        return isValid ? new BasicOAuthBearerToken(text, Set.of(), expiry.toEpochMilli(), "iam", signed.toEpochMilli()) : null;
    }

    private static Map<String, String> query(URI url) {
        var query = new HashMap<String, String>();
        for (String pair : url.getRawQuery().split("&")) {
            String[] parts = pair.split("=", 2);
            query.put(parts[0], URLDecoder.decode(parts[1], StandardCharsets.UTF_8));
        }
        return query;
    }

    @Override
    public void close() {}
}
