import java.net.URL;
import java.net.URLClassLoader;

/**
 * A system class loader for Hama's tasks, which cast it to URLClassLoader. That has failed since Java 9.
 */
public class UrlLoader extends URLClassLoader {
    public UrlLoader(ClassLoader parent) {
        super(new URL[0], parent);
    }
}
